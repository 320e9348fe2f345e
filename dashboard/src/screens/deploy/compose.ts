/** The plan and the deploy of a compose project. Only the node reads the compose file; nothing is uploaded to plan. */

import { asApiError, localError } from "@/api/errors";
import type { ProjectLine, ProjectPlan } from "@sdk/schema";
import { selectForContainers } from "@sdk/source/containers";
import { readManifest } from "@sdk/source/manifest";
import { COMPOSE_NAMES } from "@sdk/source/names";
import { isEnvFile, select } from "@sdk/source/select";
import { encodingOf } from "@sdk/source/text";
import { bytesOf, type Entry, type Folder, resolve } from "@sdk/source/tree";

import { atThisNode, isLost, Progress, type Reporter, uploadSource } from "./deploy";
import { parseEnv } from "./envFile";
import type { Compose, ComposeOptions } from "./machine";
import { identityOf } from "./identity";
import { node, type ProjectRequest } from "./node";
import { resultOf, type Run, withOutput } from "./run";
import { type Project } from "./source/project";

/** The limits of one request. */
const PATHS_MAX = 1000;
const CONTENT_BYTES_MAX = 512 * 1024;
const OTHER_FILE_BYTES_MAX = 64 * 1024;

/**
 * Describe the folder to the node: the kinds of its paths, and the content of the files that the node may read. These
 * are the compose and .env files, and whatever they mention, such as a secret's file. Such files are never stored.
 */
export async function describeFolder(root: Folder, file: string, variables: string) {
  const paths = new Map([[".", "folder"]]);
  const binaries = new Map<string, string>();
  const seen = new Map<string, Entry | undefined>();
  let [mentions, room] = [`${file}\n${variables}`, CONTENT_BYTES_MAX];

  const list = async (path: string, folder: Folder) => {
    const entries = await folder.list();
    for (const entry of entries.values()) seen.set(path + entry.name, entry);
    return entries.size;
  };
  const add = async (path: string, isRead: boolean) => {
    const found = await resolve(root, [], path);
    if (typeof found === "string") return void paths.set(path, found);
    const { entry } = found;
    if (entry.kind === "folder") {
      const count = isRead ? await list(`${path}/`, entry) : (await entry.list()).size;
      return void paths.set(path, count ? "folder" : "empty");
    }
    paths.set(path, "file");
    const isSettings = /\.ya?ml$/.test(path) || isEnvFile(entry.name);
    const size = await entry.size();
    if (!isRead || size > Math.min(room, isSettings ? room : OTHER_FILE_BYTES_MAX)) return;
    const bytes = await bytesOf(entry, size);
    room -= size;
    binaries.set(path, bytes.toBase64());
    if (isSettings) mentions += `\n${new TextDecoder(encodingOf(bytes)).decode(bytes)}`;
  };
  const isWanted = (path: string) => {
    const name = path.slice(path.lastIndexOf("/") + 1);
    return mentions.includes(name) || /^(\.env|(docker-)?compose(\.override)?\.ya?ml)$/.test(name);
  };

  await list("", root);
  for (let count = 0; count !== paths.size;) {
    count = paths.size;
    for (const path of seen.keys()) {
      if (paths.has(path) || !isWanted(path)) continue;
      if (paths.size === PATHS_MAX) throw localError("source", "the compose file names too many paths for this page");
      await add(path, true);
    }
  }
  // A name that is put together from variables is mentioned nowhere.
  for (const path of seen.keys()) if (!paths.has(path) && paths.size < PATHS_MAX) await add(path, false);
  return { paths: Object.fromEntries(paths), binaries: Object.fromEntries(binaries) };
}

export function profilesOf(options: ComposeOptions): string[] {
  return options.profiles.split(/[\s,]+/).filter(Boolean);
}

/** Return the unsupported keys that the user does without. Pasted flags and their quotes are dropped. */
export function withoutOf({ without = "" }: ComposeOptions): string[] {
  return without.split(/[\s,`']+/).filter((word) => word && word !== "--without");
}

/** Return the files to name. Without any, the node also finds the override file, as Docker does. */
export function filesOf(project: Project, { file }: ComposeOptions): string[] {
  return file === COMPOSE_NAMES.find((name) => project.composeFiles.includes(name)) ? [] : [file];
}

export async function planCompose(project: Project, options: ComposeOptions, signal: AbortSignal): Promise<Compose> {
  const { name, folders, prune, pull, includeEnvFiles } = options;
  const request = {
    ...(await describeFolder(project.root, options.file, options.variables)),
    folder: project.root.name,
    identity: await identityOf(project, options.file),
    name,
    files: filesOf(project, options),
    profiles: profilesOf(options),
    without: withoutOf(options),
    variables: Object.fromEntries(parseEnv(options.variables, "Variables").values),
    folders,
    prune,
    pull,
  } as unknown as ProjectRequest;
  const plan: ProjectPlan = await node.planProject(request);
  const manifests = plan.services.map((service) => readManifest(service.manifest));
  const selecting = { includeEnvFiles, signal };
  const selection = await selectForContainers(project.root, [[], "."], manifests, selecting, plan.left_out);
  return { options, planned: { request, plan, selection } };
}

/** Deploy and report each change. The last report has a result, unless the signal aborts first. */
export async function deployCompose(
  project: Project,
  { request, plan, selection }: NonNullable<Compose["planned"]>,
  reporter: Pick<Reporter, "onProgress">,
  signal: AbortSignal,
): Promise<void> {
  const progress = new Progress(reporter, signal);
  try {
    const uploads: Record<string, string> = {};
    for (const { path } of plan.folders.filter((folder) => folder.needs_content)) {
      const whole = await select(project.root, [], path, { rule: () => undefined, includeEnvFiles: true, signal });
      uploads[path] = await uploadSource(whole, progress, signal, node.uploadFolder);
    }
    const bundle = selection.files.length > 0 ? await uploadSource(selection, progress, signal) : undefined;
    signal.throwIfAborted();
    progress.update({ stage: "rollout", status: "checking the project" });
    await atThisNode(signal, async (either) => {
      const body = { ...request, bundle, uploads: uploads as Record<string, never> };
      for await (const line of node.deployProject(body, either)) progress.update(withProjectLine(progress.run, line));
    });
    if (!progress.run.result) throw localError("interrupted", "the connection to the node was lost");
  } catch (failure) {
    const error = asApiError(failure);
    const text = `${error.message}; the deploy continues unless that node has stopped; if it has, deploy again`;
    const isOpen = isLost(error) && progress.run.stage === "rollout";
    progress.update({ result: isOpen ? resultOf("unknown", text) : resultOf("error", error.message, { error }) });
  }
}

export function withProjectLine(run: Run, line: ProjectLine): Run {
  const { service, deploy, text, outcome } = line;
  const log = deploy?.outcome && deploy.outcome !== "healthy" ? deploy.log : [];
  const output = [...(deploy?.output ?? []), ...log].map((each) => `${service} | ${each}`);
  const next = withOutput(run, output);
  if (outcome) {
    const warnings = [...line.warnings, ...(line.access ?? []), ...line.notes];
    return { ...next, result: resultOf(outcome, text, { warnings, services: line.services }) };
  }
  return service ? { ...next, services: new Map(run.services).set(service, text) } : { ...next, status: text };
}
