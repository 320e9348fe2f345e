import { api, call, lines } from "@/api/client";
import { ActionDialog } from "@/components/actions";
import { command } from "@/lib/command";
import { describeVolume, volumesOf } from "@/screens/apps/settings/volumes";
import type { App, DeployLine } from "@sdk/schema";

interface Props {
  app: App;
  onClose: () => void;
}

export function StopDialog({ app, onClose }: Props) {
  const { name, used_by } = app;
  return (
    <ActionDialog
      title={`Stop ${name}?`}
      description={
        "Its replicas and cron jobs stop, and requests are refused. It keeps its releases, secrets, domains and database. " +
        fateOfFiles(app) +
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

function fateOfFiles({ settings, discards_files }: App): string {
  if (discards_files) return "The files that it has written may be deleted, as its settings allow.";
  const volumes = volumesOf(settings.find(({ key }) => key === "volumes")?.value ?? "");
  if (volumes.length === 0) return "It has no volume, so files that it has written may be missing at its next start.";
  return `Its volumes keep ${volumes.map(describeVolume).join(" and ")}; other files may be missing at its next start.`;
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
