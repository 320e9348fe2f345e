/** The CLI commands that do the same as the wizard. They name secrets and never contain a value. */

import { command } from "@/lib/command";
import { readManifest, withEdits } from "@sdk/source/manifest";
import { ENV_FILE, IMPORTED } from "@sdk/source/select";

import { filesOf, profilesOf, withoutOf } from "./compose";
import { type ComposeOptions, type Draft, type Review, textOf } from "./machine";
import type { Secrets } from "./secrets";
import { defaultManifest, type Project } from "./source/project";

/** Return whether the settings differ from what the CLI would use, apart from the name, which has a flag. */
export function needsSaving(project: Project, draft: Draft): boolean {
  if (!draft.path && (!draft.detection || defaultManifest(project))) return true;
  const name = readManifest(textOf(draft))?.value("name") ?? "";
  return textOf(draft) !== withEdits(draft.original, { name });
}

/** Return the file in which the settings belong. A further process type must not take the main app's place. */
export function fileNameOf(draft: Draft): string {
  return draft.path ?? `${draft.process ?? "app"}.yaml`;
}

function storedRows(review: Review, secrets: Secrets) {
  const stored = secrets.rows.filter((row) => review.secrets.own.includes(row.name));
  return { stored, envFiles: new Set(stored.flatMap((row) => row.file ?? [])) };
}

/** Return the .env files that the wizard leaves out and the shown command uploads, because no rule ignores them. */
export function envFilesOnlyTheCliUploads(review: Review, secrets: Secrets): string[] {
  const { envFiles } = storedRows(review, secrets);
  const withheld = review.selection.leftOut.filter(({ reason }) => reason === ENV_FILE || reason === IMPORTED);
  return withheld.map(({ path }) => path).filter((path) => !envFiles.has(path));
}

export function commandsOf(project: Project, draft: Draft, review: Review, secrets: Secrets): string[] {
  const { stored, envFiles } = storedRows(review, secrets);
  const isSaved = needsSaving(project, draft);
  const file = isSaved ? fileNameOf(draft) : draft.path;
  const isAmbiguous = project.manifests.has("app.yaml") && project.manifests.has("app.yml");
  const isDefault = !isAmbiguous && (file === "app.yaml" || file === "app.yml");
  const needsName = draft.path
    ? readManifest(draft.original)?.value("name") !== review.name
    : draft.edits.name !== undefined ||
      draft.base !== draft.original ||
      (review.existing && review.existing.project !== project.id);
  const flags = [
    ...(file && !isDefault ? ["--manifest", file] : []),
    ...(file ? [] : sourceFlags(draft, review)),
    ...(!file && draft.process ? ["--process", draft.process] : []),
    ...(needsName && !isSaved ? ["--name", review.name] : []),
    ...(review.pull ? ["--pull"] : []),
    ...[...envFiles].flatMap((path) => ["--env-file", path]),
  ];
  return [
    ...review.secrets.shared.map((name) => command("secrets", "set", name)),
    ...stored
      .filter((row) => !row.file)
      .map((row) => command("secrets", "set", row.name, "--app", review.name, "--pending")),
    command("deploy", ...flags),
  ];
}

function sourceFlags({ wish }: Draft, { existing }: Review): string[] {
  if (wish?.image) return ["--image", wish.image];
  if (wish?.dockerfile) return ["--dockerfile", wish.dockerfile];
  return wish && existing?.container ? ["--detect"] : [];
}

/** Return the command for a compose project. It takes the variables from the shell's environment. */
export function composeCommand(project: Project, options: ComposeOptions): string {
  const { name, folders, prune, pull } = options;
  return command(
    "deploy",
    "--compose",
    ...filesOf(project, options),
    ...(name ? ["--name", name] : []),
    ...profilesOf(options).flatMap((profile) => ["--profile", profile]),
    ...withoutOf(options).flatMap((key) => ["--without", key]),
    ...Object.entries(folders).flatMap(([path, choice]) => [
      choice === "empty" ? "--start-empty" : `--${choice}-folder`,
      path,
    ]),
    prune && "--prune",
    pull && "--pull",
  );
}
