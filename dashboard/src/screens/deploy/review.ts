/** The checks before a deploy. They are those of `freecloud deploy`, and they change nothing. */

import { localError } from "@/api/errors";
import { reuseQuestion } from "@/screens/apps/kept";
import type { App, Plan } from "@sdk/schema";
import { buildOf, isContainer, selectForContainers } from "@sdk/source/containers";
import { chooses, DATABASE_URL } from "@sdk/source/detect";
import { isOff, readManifest, withEdits, withoutSecrets } from "@sdk/source/manifest";
import { select, type Selection } from "@sdk/source/select";
import { skimText } from "@sdk/source/text";

import { redetected, warningsOf } from "./drafts";
import { claimFor } from "./identity";
import { type Checked, type Draft, type Review, textOf } from "./machine";
import { node } from "./node";
import { planWithSource } from "./plan";
import { type Secrets, valuesToStore } from "./secrets";
import type { Project } from "./source/project";

/** The files that `install:` takes, each with a sign that it lists a package. */
const PACKAGE_FILES = {
  "requirements.txt": /^[ \t]*[^\s#]/m,
  "pyproject.toml": /^dependencies\s*=\s*\[\s*[^\s\]]|^\[tool\.poetry\.dependencies\]/m,
  "package.json": /"dependencies"\s*:\s*\{\s*"/,
};

export interface Inputs {
  project: Project;
  draft: Draft;
  target: string | null;
  includeEnvFiles: boolean;
  secrets: Secrets;
}

export function selectFiles({ project, draft, includeEnvFiles, secrets }: Inputs, signal?: AbortSignal) {
  const manifest = readManifest(textOf(draft));
  const [from, source] = [draft.path?.split("/").slice(0, -1) ?? [], manifest?.value("source") || "."];
  const without = secrets.importedFiles.flatMap((path) => project.envFiles.get(path) ?? []);
  const options = { includeEnvFiles, without, signal };
  return isContainer(manifest)
    ? selectForContainers(project.root, [from, source], [manifest], options)
    : select(project.root, from, source, options);
}

/** Have the node check the settings, and find out which secrets they need. */
export async function checkSettings(inputs: Inputs): Promise<{ draft: Draft; checked: Checked }> {
  const { name } = await node.check(textOf(inputs.draft));
  const draft = await redetected(inputs.project, inputs.draft, {});
  const manifest = readManifest(textOf(draft));
  const { files, isArchive } = await selectFiles(inputs);
  const install = manifest?.value("install").replace(/^(\.\/)+/, "");
  if (install && !isArchive && !files.some((file) => file.path === install)) {
    throw localError("source", `the install file ${install} is not in the source`, { hint: "Check `install:`." });
  }
  const build = buildOf(manifest);
  if (build && !isArchive && !files.some((file) => file.path === build.path)) {
    throw localError("source", `${build.path} is not in the source`, { hint: "Check `dockerfile:`." });
  }
  const checked = await secretsOf(name, textOf(draft));
  const asksForDatabase = !isOff(manifest?.value("database") ?? "");
  if (asksForDatabase && checked.own.includes(DATABASE_URL) && !(await node.findApp(name))?.database) {
    throw localError("conflict", `\`database:\` would move ${name} to another database, without its data`, {
      detail: `The app has its own secret ${DATABASE_URL}.`,
      hint: `To keep its database, turn the built-in one off. To switch, run \`freecloud secrets rm ${DATABASE_URL} --app ${name}\`.`,
    });
  }
  return { draft, checked };
}

export async function secretsOf(name: string, text: string): Promise<Checked> {
  const stored = await node.secrets();
  const listed = readManifest(text)?.list("secrets") ?? [];
  const present = listed.filter((each) => stored.secrets.some((secret) => secret.name === each));
  const own = stored.app_secrets.filter((secret) => secret.app === name).map((secret) => secret.name);
  return { name, present, missing: listed.filter((each) => !present.includes(each)), own };
}

/** Plan the deploy and collect what the user must know before it. */
export async function makeReview(
  inputs: Inputs,
  { name, missing }: Checked,
): Promise<{ draft: Draft; review: Review }> {
  const values = valuesToStore(inputs.secrets, missing).own;
  const draft = await redetected(inputs.project, inputs.draft, values);
  const text = textOf(draft);
  const marked = (each: string) => (draft.path ? each : withProject(each, inputs.project.id));
  const manifest = marked(text);
  const existing = await node.findApp(name);
  // An image from `apps set` would win over the one that the user has named, unless that counts as an edit.
  const stored = existing?.settings.find(({ key, origin }) => key === "image" && origin === "stored")?.value;
  const original = draft.wish?.image && stored ? withEdits(draft.original, { image: stored }) : draft.original;
  const unedited = text !== original ? marked(original) : undefined;
  const selection = await selectFiles(inputs);
  const [plan, preview] = await Promise.all([
    planWithSource(withoutSecrets(manifest, missing), unedited, selection, values),
    node.setAppSecrets(name, values, manifest, { dryRun: true }),
  ]);
  const mainName = draft.detection?.main_app;
  const main = mainName ? await node.findApp(mainName) : undefined;
  const unshared = main && !draft.detection?.joins ? (await secretsOf(main.name, "")).own : [];
  const lacking = unshared.filter((each) => !preview.names.includes(each));
  const warnings = [
    ...plan.reasons.filter((reason) => reason.includes("cannot place ")),
    ...(plan.warnings ?? []),
    ...warningsOf(draft.detection),
    ...lossesOf(existing, draft, plan),
    ...(chooses(inputs.draft.detection, "database") && !chooses(draft.detection, "database")
      ? [`${name} gets no built-in database, because it has a ${DATABASE_URL} of its own`]
      : []),
    ...(draft.path ? await uninstalledPackages(text, selection) : []),
    ...(lacking.length > 0 ? [`${name} lacks variables that ${mainName} has: ${lacking.join(", ")}`] : []),
    ...preview.warnings,
  ];
  const kept = preview.names.filter((each) => !preview.stored.includes(each));
  const secrets = { shared: missing, own: preview.stored, kept };
  const risks = risksOf({ ...inputs, draft }, name, existing, main);
  const { claim, risk } = await claimFor({ ...inputs, draft }, name, manifest);
  if (risk && !risks.some(({ label }) => label === risk.label)) risks.unshift(risk);
  const reuse = reuseQuestion(name, plan.kept);
  if (reuse) risks.push(reuse);
  return { draft, review: { name, manifest, unedited, claim, selection, plan, existing, secrets, warnings, risks } };
}

/** Name the settings of the running app that a deploy would drop without the user having removed them. */
function lossesOf(existing: App | undefined, draft: Draft, plan: Plan): string[] {
  if (!existing) return [];
  // A stored setting may keep what the manifest lacks.
  const isRemoved = (key: string) => plan.changes.some((change) => change.key === key && change.action === "removed");
  const losses: string[] = [];
  if (!draft.path && existing.project === null) {
    losses.push(`${existing.name} was deployed from a manifest, and these settings replace that manifest's`);
  }
  if (existing.database && isRemoved("database")) {
    losses.push(`${existing.name} uses the built-in SQL database now, and these settings turn it off`);
  }
  if (existing.bucket && isRemoved("bucket")) {
    losses.push(`${existing.name} has a key for the bucket ${existing.bucket} now, and these settings name no bucket`);
  }
  return losses;
}

/** Add the comment that the node reports as the app's `project`. */
function withProject(text: string, id: string): string {
  return `${text.replace(/\n?$/, "\n")}# detected in project ${id}\n`;
}

const KINDS: Record<App["kind"], { title: string; loss: string }> = {
  web: { title: "web service", loss: "its URLs will stop working" },
  worker: { title: "worker", loss: "that worker will stop" },
  service: { title: "private service", loss: "that changes who can connect to it" },
};

/** List the effects that the user may not intend, such as replacing an unrelated app. */
export function risksOf(inputs: Inputs, name: string, existing: App | undefined, main: App | undefined) {
  const { project, draft, target } = inputs;
  const risks: Review["risks"] = [];
  const writtenName = draft.path ? readManifest(draft.original)?.value("name") : undefined;
  const isUnknown = !crypto.subtle && existing?.project !== project.id; // otherwise the node compares the identities
  if (existing && writtenName && writtenName !== name) {
    const reason = `${draft.path} describes the app ${writtenName}, so this may be another project.`;
    risks.push({ label: `Replace ${name} with this project`, reason });
  } else if (existing && !writtenName && target !== name && isUnknown) {
    const reason =
      "It may be an unrelated project with the same name. To keep it, choose another name in the settings.";
    risks.push({ label: `Replace ${name} with this project`, reason });
  }
  const written = readManifest(textOf(draft))?.value("kind");
  const kind = written === "worker" || written === "service" ? written : "web";
  if (existing && existing.kind !== kind && !(written === "auto" && existing.found?.kind)) {
    const now = KINDS[existing.kind];
    risks.push({
      label: `Turn ${name} into a ${KINDS[kind].title}`,
      reason: `It is a ${now.title} now, and ${now.loss}.`,
    });
  }
  if (existing?.container && !isContainer(readManifest(textOf(draft)))) {
    risks.push({ label: `Turn ${name} into a process app`, reason: "It runs as a container now." });
  }
  const sharesDatabase = main && readManifest(textOf(draft))?.value("database") === main.name;
  if (sharesDatabase && main.project !== project.id && existing?.database !== main.name) {
    const reason = `${main.name} may be an unrelated project. To share another app's database, name this one APP-${draft.process}.`;
    risks.push({ label: `Share the database of ${main.name}`, reason });
  }
  return risks;
}

async function uninstalledPackages(text: string, selection: Selection): Promise<string[]> {
  const manifest = readManifest(text);
  if (isContainer(manifest)) return [];
  if (manifest?.value("install") || manifest?.value("build") || manifest?.value("runtime") === "static") return [];
  if (/\b(pip3?|npm|yarn|pnpm|uv) (install|ci|sync|run)\b/.test(text)) return [];
  for (const [path, sign] of Object.entries(PACKAGE_FILES)) {
    const file = selection.files.find((each) => each.path === path);
    if (file && sign.test(await skimText(file.entry))) {
      return [`the packages of ${path} will not be installed; add \`install: ${path}\` to the settings`];
    }
  }
  return [];
}
