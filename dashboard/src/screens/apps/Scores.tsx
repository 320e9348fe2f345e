import { Badge } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { formatNumber } from "@/lib/format";
import { useConnection } from "@/live/connection";
import type { ReplicaScore } from "@sdk/schema";

export function Scores({ scores }: { scores: ReplicaScore[] }) {
  const node = useConnection((connection) => connection.node);
  return (
    <Card>
      <CardHeader
        title="Load balancing"
        description={`Replicas with lower scores get more of the requests that arrive at ${node ?? "this node"}.`}
      />
      <Table label="Scores" className="whitespace-nowrap">
        <TableHeader>
          {["Replica", "Score", "In flight", "Latency", "Distance", "Zone", "Pressure"].map((title) => (
            <TableHead key={title}>{title}</TableHead>
          ))}
        </TableHeader>
        <TableBody>
          {scores.map((score) => (
            <ScoreRow key={score.id} score={score} />
          ))}
        </TableBody>
      </Table>
    </Card>
  );
}

function ScoreRow({ score }: { score: ReplicaScore }) {
  const uses = Object.entries({ CPU: score.cpu_percent, memory: score.memory_percent })
    .filter(([, percent]) => percent !== null)
    .map(([name, percent]) => `${name} ${percent}%`);
  return (
    <TableRow>
      <TableCell className="font-medium">{score.id}</TableCell>
      <TableCell>
        {formatNumber(score.score)}{" "}
        {score.avoided && <Badge tone="warning">{score.failures ? "Avoided: failed" : "Avoided: node suspect"}</Badge>}
      </TableCell>
      <TableCell>{score.in_flight}</TableCell>
      <TableCell>
        {score.latency_ms <= 20 && "≤ "}
        {formatNumber(score.latency_ms)} ms
      </TableCell>
      <Factor value={score.distance_factor} cause={score.node} />
      <Factor value={score.zone_factor} cause={score.zone} />
      <Factor value={score.pressure_factor} cause={uses.join(", ")} />
    </TableRow>
  );
}

function Factor({ value, cause }: { value: number; cause: string }) {
  return (
    <TableCell>
      ×{formatNumber(value)} <span className="text-muted-foreground">{cause}</span>
    </TableCell>
  );
}
