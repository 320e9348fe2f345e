import { useState } from "react";

import { Sentence } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Button } from "@/components/ui/button";
import { useLive } from "@/live/topics";
import { useProviders } from "@/screens/providers/data";
import { TaskDialog } from "@/screens/providers/TaskDialog";
import { taskTitle } from "@/screens/providers/tasks";
import { useScope } from "@/session/session";
import type { ProviderTask } from "@sdk/schema";

const TONES = { running: "accent", question: "warning", done: "success", failed: "danger" } as const;

interface TaskListProps {
  actions: readonly ProviderTask["action"][];
}

/** List the node's tasks that are running, or whose end nobody has seen, such as after a reload. */
export function TaskList(props: TaskListProps) {
  return useScope("admin") ? <Tasks {...props} /> : null;
}

function Tasks({ actions }: TaskListProps) {
  const tasks = useLive("provider-tasks").data?.tasks.filter((task) => actions.includes(task.action)) ?? [];
  const providers = useProviders().data;
  const [open, setOpen] = useState<ProviderTask>();
  const titleOf = (task: ProviderTask) =>
    taskTitle(task.request, providers?.find((each) => each.name === task.provider)?.title);
  return (
    <>
      {tasks.map((task) => (
        <Alert
          key={task.id}
          tone={TONES[task.state]}
          title={titleOf(task)}
          action={
            <Button variant="outline" size="sm" aria-label={`Details: ${titleOf(task)}`} onClick={() => setOpen(task)}>
              Details
            </Button>
          }
        >
          <Sentence
            text={task.problem?.title ?? task.result?.summary ?? task.question ?? task.progress.at(-1) ?? "starting"}
          />
        </Alert>
      ))}
      {open && (
        <TaskDialog
          title={titleOf(open)}
          description="Closing this dialog removes the task from the list."
          request={open.request}
          resumed={open}
          submitLabel="Start"
          className="max-w-xl"
          onClose={() => setOpen(undefined)}
        />
      )}
    </>
  );
}
