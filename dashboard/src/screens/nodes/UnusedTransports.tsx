import { Sentence } from "@/components/text";
import { cn } from "@/lib/cn";
import { TRANSPORTS } from "@/screens/nodes/describe";
import type { UnusedTransport } from "@sdk/schema";

/** List the reasons why a link does not use a better transport. */
export function UnusedTransports({ reasons, className }: { reasons: UnusedTransport[]; className?: string }) {
  if (reasons.length === 0) return null;
  return (
    <ul aria-label="Transports not in use" className={cn("grid grid-cols-1 gap-1.5 wrap-anywhere", className)}>
      {reasons.map(({ node, transport, why, hint }) => (
        <li key={`${node} ${transport}`}>
          <span className="font-medium text-foreground">
            No {transport === "relay" ? "relay" : TRANSPORTS[transport]} from {node}:
          </span>{" "}
          <Sentence text={`${why}.`} /> {hint && <Sentence text={`${hint}.`} />}
        </li>
      ))}
    </ul>
  );
}
