import { useEffect, useState } from "react";

import { type ApiError, localError } from "@/api/errors";
import { useQuery } from "@/api/hooks";
import { readTask } from "@/screens/providers/tasks";
import type { ProviderTask } from "@sdk/schema";

const POLL_MS = 500;

/** Follow a task until it ends. `error` says why its progress is unavailable for now. */
export function useTask(initial?: ProviderTask): {
  task: ProviderTask | undefined;
  setTask: (task: ProviderTask | undefined) => void;
  error: ApiError | undefined;
} {
  const [task, setTask] = useState(initial);
  const id = task?.state === "running" ? task.id : null;
  const { data, error } = useQuery(id, (signal) => readTask(id ?? "", signal), { refreshMs: POLL_MS });
  const isGone = error?.problem.status === 404;
  useEffect(() => {
    if (isGone) setTask((old) => old && { ...old, state: "failed", problem: unknownTask().problem });
    else if (data) setTask(data);
  }, [data, isGone]);
  return { task, setTask, error: isGone ? undefined : error };
}

function unknownTask(): ApiError {
  return localError("interrupted", "the outcome of this task is unknown", {
    detail: "its node has restarted, the page has moved to another node, or the task was dismissed elsewhere",
    hint: "it is safe to try again",
  });
}
