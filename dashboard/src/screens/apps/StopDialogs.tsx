import { api, call, lines } from "@/api/client";
import { ActionDialog } from "@/components/actions";
import { command } from "@/lib/command";
import type { App, DeployLine } from "@sdk/schema";

interface Props {
  app: App;
  onClose: () => void;
}

export function StopDialog({ app: { name, used_by }, onClose }: Props) {
  return (
    <ActionDialog
      title={`Stop ${name}?`}
      description={
        "Its replicas and cron jobs stop, and requests are refused. It keeps its releases, secrets, domains and data." +
        (used_by?.length ? ` It is used by ${used_by.join(", ")}.` : "")
      }
      command={command("apps", "stop", name)}
      submitLabel="Stop"
      destructive
      perform={async () => {
        const { stopping } = await call(api.POST("/v1/apps/{name}/stop", { params: { path: { name } } }));
        return `${name} is ${stopping > 0 ? "stopping" : "stopped"}`;
      }}
      onClose={onClose}
    />
  );
}

export function StartDialog({ app: { name, release }, onClose }: Props) {
  return (
    <ActionDialog
      title={`Start ${name}?`}
      description={`Its replicas start with release ${release}, and its cron jobs run again.`}
      command={command("apps", "start", name)}
      submitLabel="Start"
      perform={async () => {
        // The first line confirms the start. The app's own screen shows the rest.
        const progress = lines<DeployLine>(
          api.POST("/v1/apps/{name}/start", { params: { path: { name } }, parseAs: "stream" }),
        );
        await progress.next();
        await progress.return(undefined);
        return `${name} is starting`;
      }}
      onClose={onClose}
    />
  );
}
