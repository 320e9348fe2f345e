/** Deploys from a Git repository or an image, and the steps that every deploy shares. */

import { localProblem } from "./errors.js";
import { ConflictError, DeployError, MissingError, outcomeUnknown } from "./errorTree.js";
import { type Call, type CallOptions, type Reply, route } from "./exchange.js";
import { afterWrite, hadNoEffect, isNodeFailure, lastLine, type Mesh, type Send, WORK_TIMEOUT_MS } from "./mesh.js";
import type { App, AppSecretsChanged, Bundle, DeployLine, Detection, Secrets } from "./schema.js";
import type { Detector } from "./source/detect.js";

export interface RolloutOptions extends CallOptions {
  onProgress?: (line: DeployLine) => void;
}

export interface DeployOptions extends RolloutOptions {
  /** The default is the manifest's, the folder's, the repository's or the image's. */
  name?: string;
  /** Stored as the app's own secrets, from this release on. */
  secrets?: Record<string, string>;
  /** A process type of the Procfile other than `web`. */
  process?: string;
  /** Build this Dockerfile, for a project without app.yaml. */
  dockerfile?: string;
}

export interface GitSource {
  git: string;
  ref?: string;
  /** The app's folder within the repository. */
  path?: string;
  /** Deploy every later commit of the branch too. */
  follow?: boolean;
}

export interface ImageSource {
  image: string;
}

/** A release that is ready to be sent. */
export interface Prepared {
  name: string;
  manifest: string;
  archive?: Blob;
  warnings: string[];
}

export function detectorOf(mesh: Mesh, { signal }: CallOptions): Detector {
  return {
    detect: (body) => mesh.json<Detection>("POST", "/v1/apps/detect", { body, isRead: true, signal }),
    secrets: () => mesh.json<Secrets>("GET", "/v1/secrets", { signal }),
    findApp: (name) =>
      mesh.json<App>("GET", route`/v1/apps/${name}`, { signal }).catch((error: unknown) => {
        if (error instanceof MissingError) return undefined;
        throw error;
      }),
  };
}

/** Refuse to replace another project's app under a name that the caller did not choose. */
export async function checkSameProject(node: Detector, name: string, ids: string[]): Promise<void> {
  const app = await node.findApp(name);
  if (!app || ids.includes(app.project ?? "")) return;
  const detail = `it was deployed from ${app.project ? "another project" : "a manifest"}`;
  const hint = `choose another name, or replace that app with { name: "${name}" }`;
  throw new ConflictError(localProblem("conflict", `an app named ${name} already exists`, { detail, hint }));
}

export function deployGit(mesh: Mesh, { git, ...place }: GitSource, options: DeployOptions): Promise<DeployLine> {
  const { name, secrets, process, dockerfile } = options;
  return rollout(mesh, "/v1/git/deploys", { url: git, ...place, name, secrets, process, dockerfile }, options);
}

export async function deployImage(mesh: Mesh, image: string, options: DeployOptions): Promise<DeployLine> {
  const node = detectorOf(mesh, options);
  const { name, manifest, warnings } = await node.detect({ folder: "", files: [], image, name: options.name });
  const id = /^# detected in project (\w+)$/m.exec(manifest ?? "")?.[1] ?? "";
  if (!options.name) await checkSameProject(node, name, [id]);
  return release(mesh, { name, manifest: manifest ?? "", warnings }, options);
}

/** Upload the source, store the secrets and create the release, all at one node, because it keeps the bundle. */
export async function release(mesh: Mesh, prepared: Prepared, options: DeployOptions): Promise<DeployLine> {
  const { name, manifest, archive } = prepared;
  const { signal, secrets = {}, timeoutMs = WORK_TIMEOUT_MS } = options;
  const call: Call = { method: "POST", path: "/v1/apps", signal, timeoutMs };
  const warnings = [...prepared.warnings];
  const storeSecrets = async (send: Send, dry_run: boolean) => {
    if (Object.keys(secrets).length === 0) return;
    const body = { values: secrets, manifest, dry_run };
    const reply = await send({ method: "POST", path: route`/v1/apps/${name}/secrets`, body, signal });
    warnings.push(...(await reply.json<AppSecretsChanged>()).warnings);
  };
  // A bundle is named by its content, so the steps before the secrets can be repeated at another node.
  let mayMove = isNodeFailure;
  const action = async (send: Send) => {
    mayMove = isNodeFailure;
    await (await send({ ...call, path: "/v1/apps/plan", body: { manifest }, timeoutMs: undefined })).json();
    await storeSecrets(send, true);
    const upload = archive && (await send({ ...call, path: "/v1/bundles", content: archive, timeoutMs: 600_000 }));
    const bundle = (await upload?.json<Bundle>())?.bundle;
    mayMove = hadNoEffect;
    await storeSecrets(send, false);
    const reply = await send({ ...call, body: { manifest, bundle } });
    mayMove = () => false;
    return outcomeOf(reply, options);
  };
  try {
    const result = await mesh.atAnyNode(action, (error) => mayMove(error));
    return { ...result, warnings: [...new Set([...warnings, ...result.warnings])] };
  } catch (error) {
    throw mayMove === isNodeFailure ? error : afterWrite(error, call);
  }
}

/** Send a request that starts a rollout, and wait for its outcome. */
export function rollout(mesh: Mesh, path: string, body: unknown, options: RolloutOptions): Promise<DeployLine> {
  const { signal, timeoutMs = WORK_TIMEOUT_MS } = options;
  return mesh.call({ method: "POST", path, body, signal, timeoutMs }, (reply) => outcomeOf(reply, options));
}

async function outcomeOf(reply: Reply, { onProgress }: RolloutOptions): Promise<DeployLine> {
  const last = await lastLine<DeployLine>(reply, (line) => line.outcome !== null, onProgress);
  if (last.outcome === "healthy" || last.outcome === "stopped") return last;
  throw last.outcome === "unknown" ? outcomeUnknown(last.text) : new DeployError(last);
}
