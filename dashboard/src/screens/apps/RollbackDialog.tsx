import { useState } from "react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { ActionDialog } from "@/components/actions";
import { Loadable } from "@/components/states";
import { Checkbox } from "@/components/ui/input";
import { command } from "@/lib/command";
import { Warnings } from "@/screens/deploy/steps/parts";

/** Show what a rollback changes and what stays in force, offer the earlier secrets, and start it. */
export function RollbackDialog({ name, to, onClose }: { name: string; to: number; onClose: () => void }) {
  const [restore, setRestore] = useState(false);
  const params = { path: { name } };
  const preview = useQuery(`rollback ${name} ${to}`, (signal) =>
    call(api.POST("/v1/apps/{name}/rollback", { params, body: { to, dry_run: true }, signal })),
  );
  const secrets = preview.data?.secrets ?? [];
  return (
    <ActionDialog
      title={`Roll back ${name} to release ${to}?`}
      description="The replicas are replaced with that release's source and settings. The app keeps its data, and nobody gains access to it."
      command={command("apps", "rollback", name, "--to", to, restore && "--restore-secrets")}
      submitLabel="Roll back"
      canSubmit={!!preview.data && !preview.error}
      perform={async () => {
        await call(api.POST("/v1/apps/{name}/rollback", { params, body: { to, restore_secrets: restore } }));
        return `${name} is rolling back to release ${to}`;
      }}
      onClose={onClose}
    >
      <Loadable state={preview}>
        {({ changes, warnings = [] }) => (
          <>
            {changes.length > 0 && (
              <ul aria-label="Changes" className="font-mono text-xs leading-5 wrap-anywhere">
                {changes.map(({ key, text }) => (
                  <li key={key}>{text}</li>
                ))}
              </ul>
            )}
            <Warnings texts={warnings} />
          </>
        )}
      </Loadable>
      {secrets.length > 0 && (
        <Checkbox
          label={`Restore the earlier values of ${secrets.join(", ")}`}
          hint={`These secrets differ from when release ${to} last ran. Otherwise they keep their present values.`}
          checked={restore}
          onChange={(event) => setRestore(event.target.checked)}
        />
      )}
    </ActionDialog>
  );
}
