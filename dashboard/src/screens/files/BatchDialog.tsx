import { type ComponentProps, useEffect, useRef, useState } from "react";

import { localError } from "@/api/errors";
import { ActionDialog } from "@/components/actions";
import { Button } from "@/components/ui/button";
import { Progress } from "@/components/ui/progress";
import { formatBytes, plural } from "@/lib/format";
import { type Failure, tryEach } from "@/screens/files/batch";
import type { OnBytes } from "@/screens/files/objects";

const FAILURES_SHOWN = 200;

interface BatchDialogProps<T> extends Omit<ComponentProps<typeof ActionDialog>, "perform"> {
  /** What happens to a file, such as "moved". */
  verb: string;
  list: (signal: AbortSignal) => Promise<T[]>;
  act: (file: T, onBytes: OnBytes, signal: AbortSignal) => Promise<void>;
  /** Called after each run, also a failed or stopped one. */
  onEnded: (wasStopped: boolean) => void;
}

/** A dialog that acts on many files and names those that fail. Submitting it again skips the files that succeeded. */
export function BatchDialog<T extends { key: string }>(props: BatchDialogProps<T>) {
  const { verb, list, act, onEnded, children, ...dialog } = props;
  const [progress, setProgress] = useState({ total: 0, done: 0, bytes: 0 });
  const [failures, setFailures] = useState<Failure[]>([]);
  const [isRunning, setRunning] = useState(false);
  const succeeded = useRef(new Set<string>());
  const controller = useRef<AbortController>(undefined);
  useEffect(() => () => controller.current?.abort(), []);

  const run = async (signal: AbortSignal) => {
    const files = (await list(signal)).filter(({ key }) => !succeeded.current.has(key));
    const now = { total: files.length, done: 0, bytes: 0 };
    const failed: Failure[] = [];
    setProgress({ ...now });
    const actOnOne = async (file: T) => {
      let counted = 0;
      const onBytes = (bytes: number) => {
        now.bytes += bytes - counted;
        counted = bytes;
        setProgress({ ...now });
      };
      await act(file, onBytes, signal);
      succeeded.current.add(file.key);
      now.done += 1;
      setProgress({ ...now });
    };
    await tryEach(files, actOnOne, (failure) => failed.push(failure), signal);
    if (files.length === 1 && failed[0]) throw failed[0].error;
    setFailures(failed.sort((a, b) => a.key.localeCompare(b.key)));
    const [left, untried] = [now.total - now.done, now.total - now.done - failed.length];
    if (left === 0) return `${plural(succeeded.current.size, "file")} ${verb}`;
    const cause = signal.aborted ? "you stopped" : "the connection was lost";
    throw localError("files", `${left} of ${plural(now.total, "file")} ${left === 1 ? "was" : "were"} not ${verb}`, {
      detail: untried > 0 ? `${cause} with ${plural(untried, "file")} left` : undefined,
    });
  };
  const perform = async () => {
    const { signal } = (controller.current = new AbortController());
    setRunning(true);
    setFailures([]);
    try {
      return await run(signal);
    } finally {
      setRunning(false);
      onEnded(signal.aborted);
    }
  };
  const { total, done, bytes } = progress;
  return (
    <ActionDialog {...dialog} perform={perform}>
      {children}
      {isRunning && (
        <div className="flex items-center gap-3">
          <div className="grid flex-1 gap-1.5">
            <p role="status">
              {total === 0 ? "Listing the files…" : `${done} of ${plural(total, "file")} ${verb}`}
              {bytes > 0 && ` · ${formatBytes(bytes)}`}
            </p>
            <Progress label="Progress" percent={(100 * done) / total} />
          </div>
          {total !== 1 && (
            <Button variant="outline" size="sm" onClick={() => controller.current?.abort()}>
              Stop
            </Button>
          )}
        </div>
      )}
      {failures.length > 0 && <Failures failures={failures} />}
    </ActionDialog>
  );
}

function Failures({ failures }: { failures: Failure[] }) {
  return (
    <ul aria-label="Failed files" tabIndex={0} className="grid max-h-48 gap-2 overflow-y-auto rounded-lg border p-3">
      {failures.slice(0, FAILURES_SHOWN).map(({ key, error: { problem } }) => (
        <li key={key} className="wrap-anywhere">
          <bdi className="font-medium whitespace-pre-wrap">{key}</bdi>
          <p className="text-[13px] text-muted-foreground">
            {[problem.title, problem.detail].filter(Boolean).join(": ")}
          </p>
        </li>
      ))}
      {failures.length > FAILURES_SHOWN && <li>and {failures.length - FAILURES_SHOWN} more</li>}
    </ul>
  );
}
