import { SquareTerminal } from "lucide-react";
import { useEffect, useState } from "react";

import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { Empty, ProblemAlert } from "@/components/states";
import { Button } from "@/components/ui/button";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { Checkbox, Select } from "@/components/ui/input";
import { command } from "@/lib/command";
import { onDemand } from "@/lib/onDemand";
import { useConnection } from "@/live/connection";
import type { Progress, Target } from "@/screens/apps/terminal/TerminalView";
import type { App } from "@sdk/schema";

const TerminalView = onDemand(async () => (await import("@/screens/apps/terminal/TerminalView")).TerminalView);

export function TerminalTab({ app }: { app: App }) {
  const origin = useConnection((connection) => connection.origin);
  const [chosen, setChosen] = useState<string>();
  const [forScreenReader, setForScreenReader] = useState(false);
  const [shell, setShell] = useState<{ target: Target; close: () => void }>();
  const [progress, setProgress] = useState<Progress>({ phase: "ended" });
  const replicas = app.placed.filter(({ health }) => health !== "unreachable");
  const replica =
    replicas.find(({ id }) => id === chosen) ?? replicas.find(({ health }) => health === "healthy") ?? replicas[0];
  const isOpen = progress.phase !== "ended";

  // A node that hangs closes no socket, but the page leaves it.
  useEffect(() => {
    if (shell && shell.target.origin !== origin) shell.close();
  }, [shell, origin]);

  const open = () => {
    if (!replica) return;
    const closing = new AbortController();
    const target = { origin, app: app.name, replica: replica.id, signal: closing.signal };
    setShell({ target, close: () => closing.abort() });
    setProgress({ phase: "starting" });
  };
  return (
    <Card>
      <CardHeader title="Terminal" description={<span role="status">{describe(progress, shell?.target)}</span>}>
        <Checkbox
          label="Screen reader mode"
          className="mr-2 text-[13px]"
          checked={forScreenReader}
          onChange={() => setForScreenReader(!forScreenReader)}
        />
        {!isOpen && replicas.length > 1 && (
          <Select
            aria-label="Replica"
            className="h-8 w-auto"
            value={replica?.id}
            onChange={(event) => setChosen(event.target.value)}
          >
            {replicas.map(({ id, node }) => (
              <option key={id} value={id}>
                {id} on {node}
              </option>
            ))}
          </Select>
        )}
        {isOpen ? (
          <Button variant="outline" size="sm" onClick={shell?.close}>
            Close terminal
          </Button>
        ) : (
          <ActionButton
            scope="admin"
            needsQuorum={false}
            size="sm"
            blockedBy={replica ? undefined : `${app.name} has no replica that runs.`}
            onClick={open}
          >
            <SquareTerminal /> Open terminal
          </ActionButton>
        )}
      </CardHeader>
      <CardContent className="grid grid-cols-1 gap-3">
        {progress.phase === "ended" && <ProblemAlert error={progress.error} />}
        {shell ? (
          <TerminalView target={shell.target} forScreenReader={forScreenReader} onProgress={setProgress} />
        ) : (
          <Empty
            icon={SquareTerminal}
            title="No terminal is open"
            description="Files that you change outside a volume are lost when the replica is replaced."
          />
        )}
        <Command text={command("apps", "exec", app.name, replica && "--replica", replica?.id, "-it", "--", "sh")} />
      </CardContent>
    </Card>
  );
}

function describe(progress: Progress, target: Target | undefined): string {
  if (!target) return "A shell with a replica's files and environment. It ends when you leave this tab.";
  if (progress.phase === "ended") return `The shell has ended${progress.reason ? `: ${progress.reason}` : ""}.`;
  if (progress.phase === "starting") return `Connecting to ${target.replica}`;
  return `Connected to ${target.replica}. Shift+Tab leaves the terminal.`;
}
