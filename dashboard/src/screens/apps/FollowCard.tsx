import { useState } from "react";

import { api, call } from "@/api/client";
import { useAction, useQuery } from "@/api/hooks";
import { ActionButton, ActionDialog } from "@/components/actions";
import { CopyBox } from "@/components/Command";
import { Loading, ProblemAlert } from "@/components/states";
import { Code, Sentence, Time } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { Dialog } from "@/components/ui/dialog";
import { command } from "@/lib/command";
import type { FollowedBranch } from "@sdk/schema";

/** Show the branch whose commits an app deploys. */
export function FollowCard({ branch }: { branch: FollowedBranch }) {
  const [dialog, setDialog] = useState<"webhook" | "unfollow">();
  const close = () => setDialog(undefined);
  const { app, paused, problem, last } = branch;
  const params = { path: { name: app } };
  const toggle = useAction(() => call(api.POST("/v1/apps/{name}/follow", { params, body: { paused: !paused } })));
  return (
    <Card>
      <CardHeader title="Followed branch" description={`Checked every ${branch.poll_s} s, and at each webhook.`} />
      <CardContent className="flex flex-col gap-3">
        <p className="wrap-anywhere">
          <Code>{branch.branch}</Code> of {branch.url}
        </p>
        {last && (
          <p className="text-muted-foreground">
            Commit <Code>{last.commit.slice(0, 12)}</Code>: {last.state}, <Time at={last.at} />
          </p>
        )}
        {paused && <Alert tone="warning" title={`Paused: ${paused}`} />}
        {problem && (
          <Alert tone="danger">
            <p className="wrap-anywhere">
              <Sentence text={problem} />
            </p>
          </Alert>
        )}
        <ProblemAlert error={toggle.error} />
        <div className="flex flex-wrap gap-2">
          <ActionButton scope="deploy" variant="outline" size="sm" busy={toggle.busy} onClick={() => void toggle.run()}>
            {paused ? "Resume" : "Pause"}
          </ActionButton>
          <ActionButton
            scope="deploy"
            needsQuorum={false}
            variant="outline"
            size="sm"
            onClick={() => setDialog("webhook")}
          >
            Webhook
          </ActionButton>
          <ActionButton scope="deploy" variant="outline" size="sm" onClick={() => setDialog("unfollow")}>
            Stop following
          </ActionButton>
        </div>
      </CardContent>
      {dialog === "webhook" && <WebhookDialog app={app} onClose={close} />}
      {dialog === "unfollow" && (
        <ActionDialog
          title={`Stop following ${branch.branch}?`}
          description={`${app} keeps its current release, and the webhook's secret is deleted.`}
          command={command("git", "unfollow", app)}
          submitLabel="Stop following"
          perform={async () => void (await call(api.DELETE("/v1/apps/{name}/follow", { params })))}
          onClose={close}
        />
      )}
    </Card>
  );
}

function WebhookDialog({ app, onClose }: { app: string; onClose: () => void }) {
  const { data, error } = useQuery(`webhook ${app}`, (signal) =>
    call(api.GET("/v1/apps/{name}/follow", { params: { path: { name: app } }, signal })),
  );
  return (
    <Dialog
      title="Webhook"
      description="Enter this URL and secret at GitHub, GitLab or Gitea. The server must be able to reach the URL."
      onClose={onClose}
    >
      <ProblemAlert error={error} />
      {data?.webhook ? (
        <div className="flex flex-col gap-2">
          <CopyBox text={data.webhook.url} name="URL" />
          <CopyBox text={data.webhook.secret} name="secret" />
        </div>
      ) : (
        !error && <Loading rows={2} />
      )}
    </Dialog>
  );
}
