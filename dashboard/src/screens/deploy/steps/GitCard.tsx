import { LoaderCircle } from "lucide-react";
import { type ChangeEvent, type SubmitEvent, useState } from "react";
import { Link } from "wouter";

import { api, call } from "@/api/client";
import { useAction } from "@/api/hooks";
import { ActionButton } from "@/components/actions";
import { Command, CopyBox } from "@/components/Command";
import { ProblemAlert } from "@/components/states";
import { Sentence } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Button } from "@/components/ui/button";
import { Card, CardContent } from "@/components/ui/card";
import { Checkbox, Field, Input, Textarea } from "@/components/ui/input";
import { AppLink, useAppUrls } from "@/screens/apps/parts";

import { parsePasted } from "../envFile";
import { commandOf, deployRepository, type GitForm, isSsh, useGitDeploy } from "../git";
import { isDeployed, type Run } from "../run";
import { Warnings } from "./parts";
import { Lines } from "./RunStep";

/** Deploy from a repository's URL. The node fetches and detects the app, so the wizard's other steps do not apply. */
export function GitCard({ target }: { target: string | null }) {
  const { form: typed, run, app } = useGitDeploy();
  const [token, setToken] = useState("");
  const [variables, setVariables] = useState("");
  const env = parsePasted(variables);
  const [url, ref, path, name] = [typed.url.trim(), typed.ref.trim(), typed.path.trim(), typed.name.trim()];
  const form = { url, ref, path, name: target ?? name, follow: typed.follow };
  const isRunning = !!run && !run.result;
  const change = (values: Partial<GitForm>) => useGitDeploy.setState({ form: { ...typed, ...values } });
  const text = (key: Exclude<keyof GitForm, "follow">) => ({
    value: typed[key],
    onChange: (event: ChangeEvent<HTMLInputElement>) => change({ [key]: event.target.value }),
  });
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    if (!env.file) return;
    void deployRepository(form, isSsh(url) ? "" : token.trim(), env.file.values);
    setToken("");
  };
  return (
    <Card>
      <CardContent className="flex flex-col gap-4">
        <form onSubmit={submit} className="flex flex-col gap-4">
          <Field label="Or deploy a Git repository">
            <Input className="font-mono" placeholder="https://github.com/OWNER/NAME" {...text("url")} />
          </Field>
          {url && (
            <>
              <div className="grid gap-4 sm:grid-cols-3">
                <Field label="Branch, tag or commit">
                  <Input placeholder="The default branch" {...text("ref")} />
                </Field>
                <Field label="Folder in the repository">
                  <Input placeholder="The top folder" {...text("path")} />
                </Field>
                <Field label="App name">
                  <Input
                    placeholder="From the repository"
                    {...text("name")}
                    value={target ?? typed.name}
                    disabled={!!target}
                  />
                </Field>
              </div>
              {isSsh(url) ? (
                <DeployKey key={url} url={url} />
              ) : (
                <Field
                  label="Access token"
                  hint="Only for a private repository. It is stored for this repository, and replaces its earlier token."
                >
                  <Input type="password" value={token} onChange={(event) => setToken(event.target.value)} />
                </Field>
              )}
              <Field label="Secret variables" hint="Optional. Paste a .env file; its values become secrets of the app.">
                <Textarea
                  rows={3}
                  className="font-mono"
                  placeholder="NAME=value"
                  value={variables}
                  onChange={(event) => setVariables(event.target.value)}
                />
              </Field>
              <ProblemAlert error={env.error} />
              <Warnings texts={env.file?.warnings ?? []} />
              <Checkbox
                label="Deploy each new commit of the branch"
                checked={form.follow}
                onChange={(event) => change({ follow: event.target.checked })}
              />
              <Command text={commandOf(form, !!env.file?.values.size)} />
              <ActionButton type="submit" scope="deploy" className="ml-auto" disabled={isRunning || !env.file}>
                Deploy the repository
              </ActionButton>
            </>
          )}
        </form>
        {run && <GitRun run={run} app={app} />}
      </CardContent>
    </Card>
  );
}

function DeployKey({ url }: { url: string }) {
  const [key, setKey] = useState<string | null>(null);
  const action = useAction(async () =>
    setKey((await call(api.POST("/v1/git/credentials", { body: { url } }))).public_key),
  );
  return (
    <div className="flex flex-col gap-2">
      <p className="text-[13px] text-muted-foreground">Add the mesh's key to the repository's deploy keys first.</p>
      {key ? (
        <CopyBox text={key} name="deploy key" />
      ) : (
        <ActionButton scope="deploy" variant="outline" size="sm" className="w-fit" onClick={() => void action.run()}>
          Show the deploy key
        </ActionButton>
      )}
      <ProblemAlert error={action.error} />
    </div>
  );
}

function GitRun({ run, app }: { run: Run; app: string | undefined }) {
  const { result } = run;
  const [url] = useAppUrls(result?.urls ?? []);
  const isUnknown = result?.outcome === "unknown";
  return (
    <>
      {!result && (
        <p role="status" className="flex items-start gap-2 wrap-anywhere">
          <LoaderCircle aria-hidden className="mt-0.5 size-4 shrink-0 animate-spin text-accent" />
          {run.status}
        </p>
      )}
      <ProblemAlert error={result?.error} />
      {result && !result.error && (
        <Alert
          tone={isDeployed(result) ? "success" : isUnknown ? "warning" : "danger"}
          title={
            isDeployed(result) ? `${app} is deployed` : isUnknown ? "The outcome is not known" : "The deploy failed"
          }
        >
          <p>{url ? <AppLink url={url} /> : <Sentence text={result.text} />}</p>
        </Alert>
      )}
      <Warnings texts={result?.warnings ?? []} />
      {run.output.length > 0 && <Lines label="Output" lines={run.output} />}
      {!!result?.log.length && <Lines label="Last log lines" lines={result.log} />}
      {result && run.release !== null && (
        <Button asChild size="sm" className="w-fit">
          <Link href={`/apps/${app}/releases`}>View the app</Link>
        </Button>
      )}
    </>
  );
}
