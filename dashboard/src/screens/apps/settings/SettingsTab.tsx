import { Trash2 } from "lucide-react";
import { type ReactNode, useState } from "react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { ActionButton, ActionDialog } from "@/components/actions";
import { isShown, PreviewNotices } from "@/components/notices";
import { Command } from "@/components/Command";
import { Facts } from "@/components/Page";
import { Code, Time } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { Field, Input } from "@/components/ui/input";
import { command } from "@/lib/command";
import { formatBytes } from "@/lib/format";
import { AppLink, useAppUrls } from "@/screens/apps/parts";
import { CronEditor } from "@/screens/apps/settings/CronEditor";
import { SettingCards } from "@/screens/apps/settings/SettingCards";
import { discardDraft, useEditor } from "@/screens/apps/settings/store";
import { navigate } from "@/shell/route";
import type { App } from "@sdk/schema";

export function SettingsTab({ app }: { app: App }) {
  const [isRemoving, setRemoving] = useState(false);
  const editor = useEditor(app);
  return (
    <>
      <SettingCards app={app} editor={editor} />
      <CronEditor editor={editor} />
      <Details app={app} />
      <Card className="border-danger/40">
        <CardHeader title="Remove this app" description="Stop all of its replicas. You can restore it under Apps.">
          <ActionButton scope="deploy" variant="destructive" size="sm" onClick={() => setRemoving(true)}>
            <Trash2 /> Remove app
          </ActionButton>
        </CardHeader>
      </Card>
      {isRemoving && <RemoveDialog app={app} onClose={() => setRemoving(false)} />}
    </>
  );
}

function Details({ app }: { app: App }) {
  const urls = useAppUrls(app.urls);
  const links = urls.map((url) => (
    <p key={url.href}>
      <AppLink url={url} />
    </p>
  ));
  return (
    <Card>
      <CardHeader title="Details" />
      <CardContent className="grid gap-3">
        <Facts
          items={[
            ["URLs", links.length > 0 ? links : `None, because it is a ${app.service ? "private service" : "worker"}`],
            [
              "Release",
              <>
                {app.release}, made current <Time at={app.current_since} />
              </>,
            ],
            ...containerFacts(app),
            ["Database", !app.database ? "None" : app.database === app.name ? "Its own" : `That of ${app.database}`],
            ["Bucket", app.bucket ?? "None"],
            ["Source stored on", app.holders.join(", ") || "No node that responds"],
          ]}
        />
        {urls[0]?.isUnreachable && (
          <Alert tone="accent">
            This node accepts requests for apps only from its own machine. To accept others, start it with{" "}
            <Code>--ingress 0.0.0.0:6781</Code>.
          </Alert>
        )}
        <Command text={command("apps", "show", app.name)} />
      </CardContent>
    </Card>
  );
}

function containerFacts({ container }: Pick<App, "container">): [string, ReactNode][] {
  if (!container) return [];
  const digests = container.images.map(({ architecture, digest, size_bytes }) => (
    <p key={digest} className="wrap-anywhere">
      <Code>{digest}</Code> ({architecture}, {formatBytes(size_bytes)})
    </p>
  ));
  const facts: [string, ReactNode][] = [
    ["Image", container.image ?? `Built from ${container.dockerfile}`],
    ["Digest", digests],
  ];
  return container.project ? [...facts, ["Compose project", container.project]] : facts;
}

function RemoveDialog({ app, onClose }: { app: App; onClose: () => void }) {
  const { name } = app;
  const [typed, setTyped] = useState("");
  const params = { path: { name } };
  const preview = useQuery(
    name,
    async (signal) => (await call(api.GET("/v1/apps/{name}/removal", { params, signal }))).notices ?? [],
  );
  return (
    <ActionDialog
      title={`Remove ${name}?`}
      description={
        "Its replicas stop, and its domains are released. You can undo that with Restore, under Apps. If it has " +
        "data, that stays with its secrets and settings until you purge it there." +
        (app.used_by.length ? ` It is used by ${app.used_by.join(", ")}.` : "")
      }
      command={command("apps", "remove", name)}
      submitLabel="Remove app"
      destructive
      canSubmit={typed.trim() === name && isShown(preview)}
      perform={async () => {
        await call(api.DELETE("/v1/apps/{name}", { params }));
        discardDraft(name);
        navigate("/apps", { replace: true });
        return `${name} was removed`;
      }}
      onClose={onClose}
    >
      <PreviewNotices title="The removal" state={preview} />
      <Field label={`Type ${name} to confirm`}>
        <Input value={typed} onChange={(event) => setTyped(event.target.value)} />
      </Field>
    </ActionDialog>
  );
}
