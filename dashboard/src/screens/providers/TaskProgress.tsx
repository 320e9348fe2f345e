import { CircleCheck, CircleX, Dot, LoaderCircle } from "lucide-react";
import { useLayoutEffect, useRef } from "react";
import { Link } from "wouter";

import { ApiError } from "@/api/errors";
import { ProblemAlert } from "@/components/states";
import { ExternalLink, Sentence } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import type { ProviderTask } from "@sdk/schema";

/** Show a task's steps, and then its question, its result or its failure. */
export function TaskProgress({ task }: { task: ProviderTask }) {
  const { state, question, result, problem } = task;
  return (
    <>
      {(state === "running" || (state !== "question" && task.progress.length > 0)) && <Steps task={task} />}
      {question && (
        <Alert tone="warning" title="This may cost money">
          <p>
            <Sentence text={question} />
          </p>
          <p>Nothing has been created yet.</p>
        </Alert>
      )}
      {problem && <ProblemAlert error={new ApiError(problem)} />}
      {result && (
        <Alert tone="success" title={<Sentence text={result.summary} />}>
          {task.action === "add-node" && (
            <p className="flex flex-wrap gap-x-4">
              <ExternalLink href={result.url} className="underline" />
              <Link href={`/nodes/${encodeURIComponent(result.name)}`} className="link underline">
                View the node
              </Link>
            </p>
          )}
        </Alert>
      )}
      {result?.notices.map((notice) => (
        <Alert key={notice} tone="warning">
          <Sentence text={notice} />
        </Alert>
      ))}
    </>
  );
}

function Steps({ task: { progress, state } }: { task: ProviderTask }) {
  const lines = progress.length > 0 ? progress : ["starting"];
  const list = useRef<HTMLDivElement>(null);
  const last = lines.at(-1);
  useLayoutEffect(() => {
    if (list.current) list.current.scrollTop = list.current.scrollHeight;
  }, [last]);
  return (
    <div
      ref={list}
      role="log"
      aria-label="Progress"
      tabIndex={0}
      className="max-h-64 space-y-1.5 overflow-y-auto rounded-lg border px-3 py-2.5"
    >
      {lines.map((line, index) => (
        <p key={index} className="flex items-start gap-2">
          <StateIcon state={index === lines.length - 1 ? state : undefined} />
          <span className="min-w-0 wrap-anywhere">
            <Sentence text={line} />
          </span>
        </p>
      ))}
    </div>
  );
}

/** Earlier lines get no check mark, because they may come from the log of a failed build. */
function StateIcon({ state }: { state?: ProviderTask["state"] }) {
  const size = "mt-0.5 size-4 shrink-0";
  if (!state) return <Dot aria-hidden className={`${size} text-muted-foreground`} />;
  if (state === "running") return <LoaderCircle aria-label="Running" className={`${size} animate-spin text-accent`} />;
  if (state === "failed") return <CircleX aria-label="Failed" className={`${size} text-danger`} />;
  return <CircleCheck aria-hidden className={`${size} text-success`} />;
}
