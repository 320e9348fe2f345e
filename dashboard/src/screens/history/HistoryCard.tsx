import { Camera, Copy, History, Pencil, Undo2 } from "lucide-react";
import { useState } from "react";
import { toast } from "sonner";

import { api } from "@/api/client";
import { asApiError } from "@/api/errors";
import type { Loaded } from "@/api/hooks";
import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { Empty, Loadable } from "@/components/states";
import { Sentences, Time } from "@/components/text";
import { Badge } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { command } from "@/lib/command";
import { CloneDialog, RenameDialog } from "@/screens/history/CopyDialogs";
import { releasesOf } from "@/screens/history/wording";
import { reasonToWait, routeOf, startChange, useChanges } from "@/screens/projects/changes";
import { RollbackDialog } from "@/screens/projects/RollbackDialog";
import type { AppHistory, ProjectCheckpoint } from "@sdk/schema";

type Question = { about: "rename" } | { about: "restore" | "clone"; checkpoint?: number };

/** The checkpoints of an app or a project, and all that can be done with them. */
export function HistoryCard({ history }: { history: Loaded<AppHistory> }) {
  return (
    <Card>
      <Loadable state={history}>{(data) => <Checkpoints key={data.name} history={data} />}</Loadable>
    </Card>
  );
}

function Checkpoints({ history }: { history: AppHistory }) {
  const { name, apps, checkpoints } = history;
  const [question, ask] = useState<Question>();
  const close = () => ask(undefined);
  const blockedBy = useChanges((changes) => reasonToWait(changes.get(name)));
  const button = { variant: "outline", size: "sm", blockedBy } as const;
  const route = routeOf(name, apps);
  const take = () =>
    startChange(name, { kind: "checkpoint", route }, (options) =>
      api.POST("/v1/apps/{name}/checkpoints", { params: { path: { name } }, ...options }),
    ).catch((error: unknown) => toast.error(asApiError(error).message));
  return (
    <>
      <CardHeader
        title="History"
        description={
          "A checkpoint holds the release, settings, secrets and data" +
          (apps.length > 1 ? ` of ${apps.join(", ")} together.` : ".")
        }
      >
        <ActionButton scope="admin" {...button} onClick={() => ask({ about: "rename" })}>
          <Pencil aria-hidden /> Rename
        </ActionButton>
        <ActionButton scope="admin" {...button} onClick={() => ask({ about: "clone" })}>
          <Copy aria-hidden /> Clone
        </ActionButton>
        <ActionButton scope="deploy" {...button} variant="default" onClick={() => void take()}>
          <Camera aria-hidden /> Take a checkpoint
        </ActionButton>
      </CardHeader>
      {checkpoints.length === 0 ? (
        <Empty
          icon={History}
          title={`${name} has no checkpoint yet`}
          description="An app with data gets one each day and before each deploy. Any app gets one before a secret changes."
        >
          <Command text={command("apps", "checkpoint", name)} />
        </Empty>
      ) : (
        <ul aria-label="Checkpoints">
          {checkpoints.map((checkpoint) => (
            <Row key={checkpoint.number} name={name} checkpoint={checkpoint} blockedBy={blockedBy} onAsk={ask} />
          ))}
        </ul>
      )}
      {question?.about === "restore" && (
        <RollbackDialog kind="restore" name={name} checkpoint={question.checkpoint} onClose={close} />
      )}
      {question?.about === "clone" && (
        <CloneDialog history={history} checkpoint={question.checkpoint} onClose={close} />
      )}
      {question?.about === "rename" && <RenameDialog history={history} onClose={close} />}
    </>
  );
}

interface RowProps {
  name: string;
  checkpoint: ProjectCheckpoint;
  blockedBy: string | undefined;
  onAsk: (question: Question) => void;
}

function Row({ name, checkpoint, blockedBy, onAsk }: RowProps) {
  const { number, title, created_at, data, gaps } = checkpoint;
  const button = { scope: "admin", size: "sm", blockedBy } as const;
  return (
    <li className="flex flex-wrap items-center gap-x-4 gap-y-2 border-t px-4 py-2.5">
      <div className="min-w-0 flex-1 basis-64 wrap-anywhere">
        <p className="flex flex-wrap items-center gap-x-2">
          <span className="font-medium">
            {number}: {title}
          </span>
          <Time at={created_at} className="text-muted-foreground" />
          {gaps.length > 0 && <Badge tone="warning">Incomplete</Badge>}
        </p>
        <p className="text-[13px] text-muted-foreground">
          {releasesOf(name, checkpoint)}, {data.length > 0 ? `with ${data.join(", ")}` : "without data"}
        </p>
        <div className="text-[13px] text-warning">
          <Sentences texts={gaps} />
        </div>
      </div>
      <div className="flex gap-2">
        {data.length > 0 && (
          <ActionButton
            {...button}
            variant="ghost"
            aria-label={`Clone checkpoint ${number}`}
            onClick={() => onAsk({ about: "clone", checkpoint: number })}
          >
            <Copy aria-hidden /> Clone
          </ActionButton>
        )}
        <ActionButton
          {...button}
          variant="outline"
          aria-label={`Restore checkpoint ${number}`}
          onClick={() => onAsk({ about: "restore", checkpoint: number })}
        >
          <Undo2 aria-hidden /> Restore
        </ActionButton>
      </div>
    </li>
  );
}
