import { Download, SearchX } from "lucide-react";
import type { SubmitEvent } from "react";
import { Link } from "wouter";
import { create } from "zustand";

import { api } from "@/api/client";
import { useAction } from "@/api/hooks";
import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { Facts, Page } from "@/components/Page";
import { Empty, Loadable, ProblemAlert } from "@/components/states";
import { ExternalLink, Sentence } from "@/components/text";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { Checkbox, Field, Input } from "@/components/ui/input";
import { useLive } from "@/live/topics";
import { keptInWords } from "@/screens/apps/kept";
import { ProjectLink, projectOf, projectRoute } from "@/screens/apps/parts";
import { useRemovedApps } from "@/screens/apps/RemovedApps";
import {
  answersOf,
  fieldErrorOf,
  freeName,
  installCommand,
  NAME,
  REUSE_DATA,
  type Typed,
  withKeptAnswers,
} from "@/screens/catalog/answers";
import { useCatalog } from "@/screens/catalog/data";
import { Questions, useFocusOnRefusal } from "@/screens/catalog/Questions";
import { startChange, useChanges } from "@/screens/projects/changes";
import { onScopeLost, useScope } from "@/session/session";
import { navigate } from "@/shell/route";
import type { CatalogEntry, Installation } from "@sdk/schema";

interface Form {
  /** Undefined until the user has typed a name or sent the form. */
  name?: string;
  typed: Typed;
  /** Undefined until the user has chosen. A removed program of the same entry is then reused. */
  reuseData?: boolean;
}

const BLANK: Form = { typed: new Map() };

/** Each entry's form. It stays until the install succeeds, so that a failed one can be corrected. */
export const useForms = create<ReadonlyMap<string, Form>>(() => new Map());

useChanges.subscribe((changes, earlier) => {
  const isInstalled = (name = "") => {
    const change = changes.get(name);
    return change !== earlier.get(name) && change?.kind === "install" && change.run.result?.outcome === "healthy";
  };
  useForms.setState((all) => new Map([...all].filter(([, form]) => !isInstalled(form.name))), true);
});
onScopeLost("deploy", () => useForms.setState(new Map(), true));

export function InstallScreen({ params }: { params: { entry: string } }) {
  const catalog = useCatalog();
  const entry = catalog.data?.entries.find(({ name }) => name === params.entry);
  return (
    <div className="mx-auto max-w-3xl">
      <Page
        title={entry?.title ?? params.entry}
        parent={{ label: "Catalog", href: "/catalog" }}
        description={entry?.description}
      >
        <Loadable state={catalog} rows={5}>
          {({ installations }) =>
            entry ? (
              <>
                <About entry={entry} installed={installations.filter((each) => each.entry === entry.name)} />
                <InstallForm key={entry.name} entry={entry} />
              </>
            ) : (
              <Card>
                <Empty icon={SearchX} title={`The catalog has no entry named ${params.entry}`}>
                  <Link href="/catalog" className="link">
                    See all programs
                  </Link>
                </Empty>
              </Card>
            )
          }
        </Loadable>
      </Page>
    </div>
  );
}

function About({ entry, installed }: { entry: CatalogEntry; installed: Installation[] }) {
  const links = installed.map(({ name }) => <ProjectLink key={name} name={name} className="mr-3" />);
  const facts: Parameters<typeof Facts>[0]["items"] = [
    ["Version", entry.version],
    ["Needs", entry.needs.join(", ")],
    ["License", entry.license],
    ["Website", entry.homepage && <ExternalLink href={entry.homepage} />],
    ["Installed as", links.length > 0 && links],
  ];
  return (
    <Card>
      <CardContent>
        <Facts items={facts.filter(([, value]) => Boolean(value))} />
      </CardContent>
    </Card>
  );
}

function InstallForm({ entry }: { entry: CatalogEntry }) {
  const form = useForms((all) => all.get(entry.name) ?? BLANK);
  const { typed } = form;
  const taken = useLive("apps").data?.apps.flatMap((app) => [app.name, projectOf(app) ?? ""]) ?? [];
  const shownName = form.name ?? freeName(entry.name, taken);
  const name = shownName.trim();
  const kept = useRemovedApps().data?.apps.filter((app) => app.name === name || app.project === name) ?? [];
  const same = kept.find((app) => app.name === name && app.entry === entry.name);
  const reuseData = form.reuseData ?? !!same;
  const questions = withKeptAnswers(entry.questions, reuseData ? same : undefined);
  const disabled = !useScope("deploy");
  const keep = (more: Partial<Form>) =>
    useForms.setState((all) => new Map(all).set(entry.name, { ...form, ...more }), true);

  const install = useAction(async () => {
    keep({ name });
    const answers = answersOf(questions, typed) as Record<string, never>;
    const body = { entry: entry.name, name, answers, reuse_data: reuseData };
    const back = { label: "Back to the form", route: `/catalog/${entry.name}` };
    await startChange(name, { kind: "install", route: projectRoute(name), back }, (options) =>
      api.POST("/v1/installations", { body, ...options }),
    );
    navigate(projectRoute(name));
  });
  const edit = (more: Partial<Form>) => {
    keep(more);
    install.reset();
  };
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    void install.run();
  };
  const error = fieldErrorOf(install.error, entry.questions);
  const errorOf = (field: string) => error?.field === field && <Sentence text={error.text} />;
  const fields = useFocusOnRefusal(install.error);
  return (
    <Card>
      <CardHeader title="Install" description="Afterwards you get its address and a generated password." />
      <form onSubmit={submit} className="flex flex-col gap-4 px-4 pb-4">
        <div ref={fields} className="grid gap-4 sm:grid-cols-2">
          <Field label="Name" hint="The name of its app, which is also part of its address." error={errorOf(NAME)}>
            <Input
              required
              className="font-mono"
              value={shownName}
              disabled={disabled}
              onChange={(event) => edit({ name: event.target.value })}
            />
          </Field>
          <Questions
            questions={questions}
            typed={typed}
            error={error}
            disabled={disabled}
            onChange={(typed) => edit({ typed })}
          />
          <Checkbox
            label="Reuse the data of a removed app of this name"
            hint={
              errorOf(REUSE_DATA) ? (
                <span className="text-danger">{errorOf(REUSE_DATA)}. Reuse the data, or choose another name.</span>
              ) : kept.length > 0 ? (
                `${name} still has ${keptInWords(kept)}.`
              ) : (
                "Removing an app keeps its data, with its password and its answers."
              )
            }
            aria-invalid={error?.field === REUSE_DATA}
            className="sm:col-span-2"
            checked={reuseData}
            disabled={disabled}
            onChange={(event) => edit({ reuseData: event.target.checked })}
          />
        </div>
        {!error && <ProblemAlert error={install.error} />}
        <Command text={installCommand({ ...entry, questions }, { name, typed, reuseData })} />
        <ActionButton type="submit" scope="deploy" busy={install.busy} className="self-end">
          <Download aria-hidden /> Install
        </ActionButton>
      </form>
    </Card>
  );
}
