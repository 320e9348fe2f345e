import { useState } from "react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { ActionDialog } from "@/components/actions";
import { isShown, PreviewNotices } from "@/components/notices";
import { Field, Input } from "@/components/ui/input";
import { command } from "@/lib/command";
import { discardDraft } from "@/screens/apps/settings/store";
import { dismiss } from "@/screens/projects/changes";
import { navigate } from "@/shell/route";

export function RemoveDialog({ project, apps, onClose }: { project: string; apps: string[]; onClose: () => void }) {
  const [typed, setTyped] = useState("");
  const params = { path: { name: project } };
  const preview = useQuery(project, async (signal) => {
    const removal = await call(api.GET("/v1/projects/{name}/removal", { params, signal }));
    return removal.apps.flatMap(({ name, notices = [] }) => notices.map((notice) => `${name}: ${notice}`));
  });
  return (
    <ActionDialog
      title={`Remove ${project}?`}
      description={
        `This removes ${apps.join(", ")}. You can undo that with Restore, under Apps. ` +
        "Volumes and databases are kept, with the secrets and settings, until you purge them there."
      }
      command={command("projects", "rm", project)}
      submitLabel="Remove project"
      destructive
      canSubmit={typed.trim() === project && isShown(preview)}
      perform={async () => {
        const removed = await call(api.DELETE("/v1/projects/{name}", { params }));
        for (const app of removed.apps) discardDraft(app.name);
        dismiss(project);
        navigate("/apps", { replace: true });
        return `${project} was removed`;
      }}
      onClose={onClose}
    >
      <PreviewNotices title="The removal" state={preview} />
      <Field label={`Type ${project} to confirm`}>
        <Input value={typed} onChange={(event) => setTyped(event.target.value)} />
      </Field>
    </ActionDialog>
  );
}
