/** Deploys from a Git repository or an image, and the steps that every deploy shares. */

import { localProblem } from "./errors.js";
import { ConflictError, DeployError, MissingError, outcomeUnknown, usage } from "./errorTree.js";
import { type Call, type CallOptions, type Reply, route } from "./exchange.js";
import { afterWrite, hadNoEffect, isNodeFailure, lastLine, type Mesh, type Send, WORK_TIMEOUT_MS } from "./mesh.js";
import type { App, AppSecretsChanged, Bundle, CheckedManifest, DeployLine, Detection, Plan } from "./schema.js";
import type { Detector } from "./source/detect.js";
import { type Claim, claimOf, type Identity, OTHER_PROJECT } from "./source/identity.js";

export interface RolloutOptions extends CallOptions {
  onProgress?: (line: DeployLine) => void;
}

export interface ReleaseOptions extends RolloutOptions {
  /** Go ahead even if the app loses the use of a volume, a database or a bucket. */
  detachData?: boolean;
}

export interface DeployOptions extends ReleaseOptions {
  /** The default is the manifest's, the folder's, the repository's or the image's. */
  name?: string;
  /** Stored as the app's own secrets, from this release on. */
  secrets?: Record<string, string>;
  /** Take the image that the tag names now. Without it, an app with volumes keeps its image. */
  pull?: boolean;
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
  /** The port on which it listens, if the image does not declare one. */
  port?: number;
}

/** A release that is ready to be sent. */
export interface Prepared {
  name: string;
  manifest: string;
  archive?: Blob;
  /** Further fields of the request. */
  fields?: object;
  warnings: string[];
}

export function detectorOf(mesh: Mesh, { signal }: CallOptions): Detector {
  return {
    detect: (body) => mesh.json<Detection>("POST", "/v1/apps/detect", { body, isRead: true, signal }),
    secrets: async (app) => {
      // A token for one app may not list the secrets of the mesh.
      const request = { body: { values: {}, dry_run: true }, isRead: true, signal };
      const { names } = await mesh.json<AppSecretsChanged>("POST", route`/v1/apps/${app}/secrets`, request);
      return { app_secrets: names.map((name) => ({ app, name })) };
    },
    findApp: (name) =>
      mesh.json<App>("GET", route`/v1/apps/${name}`, { signal }).catch((error: unknown) => {
        if (error instanceof MissingError) return undefined;
        throw error;
      }),
  };
}

/** Preview a release. This refuses what the deploy would, before anything is uploaded or stored. */
export function planOf(mesh: Mesh, body: object, signal?: AbortSignal): Promise<Plan> {
  return mesh.json("POST", "/v1/apps/plan", { body, isRead: true, signal });
}

/** Refuse to replace another project's app under a name that the caller did not choose. */
export async function checkSameProject(node: Detector, name: string, ids: string[]): Promise<void> {
  const app = await node.findApp(name);
  if (!app || wasDetectedIn(app, ids)) return;
  const detail = `it was deployed from ${app.project ? "another project" : "a manifest"}`;
  const hint = `choose another name, or replace that app with { name: "${name}" }`;
  throw new ConflictError(localProblem(OTHER_PROJECT, `an app named ${name} already exists`, { detail, hint }));
}

export function wasDetectedIn(app: App, ids: string[]): boolean {
  return !!app.project && [app.project, ...(app.project_ids ?? [])].some((id) => ids.includes(id));
}

export function checkManifest(mesh: Mesh, body: object, signal?: AbortSignal): Promise<CheckedManifest> {
  return mesh.json("POST", "/v1/apps/check", { body, isRead: true, signal });
}

/** Return the fields that identify the project. The node first refuses the app of another project. */
export async function checkedClaim(
  mesh: Mesh,
  checked: CheckedManifest,
  manifest: string,
  identity: Identity,
  options: DeployOptions,
): Promise<Claim> {
  if (!checked.checks_identity) return {}; // a node of 0.3.0 refuses these fields
  const claim = claimOf(identity, !!options.name);
  await checkManifest(mesh, { manifest, ...claim }, options.signal);
  return claim;
}

export function deployGit(mesh: Mesh, { git, ...place }: GitSource, options: DeployOptions): Promise<DeployLine> {
  const { name, secrets, process, dockerfile, pull, detachData } = options;
  const body = { url: git, ...place, name, secrets, process, dockerfile, pull, detach_data: detachData };
  return rollout(mesh, "/v1/git/deploys", body, options);
}

export async function deployImage(
  mesh: Mesh,
  { image, port }: ImageSource,
  options: DeployOptions,
): Promise<DeployLine> {
  if (port !== undefined && !Number.isInteger(port)) throw usage("the port must be a whole number");
  const node = detectorOf(mesh, options);
  const { name, warnings, ...found } = await node.detect({ folder: "", files: [], image, name: options.name });
  const detected = found.manifest ?? "";
  const id = /^# detected in project (\w+)$/m.exec(detected)?.[1] ?? "";
  if (!options.name) await checkSameProject(node, name, [id]);
  // The node stores the differences between the two texts as settings, which replace those of `apps.set`.
  const stored = (await node.findApp(name))?.settings.find((each) => each.key === "image" && each.origin === "stored");
  const unedited = stored ? detected.replace(/^image: .*/m, () => `image: ${JSON.stringify(stored.value)}`) : detected;
  const manifest = port === undefined ? detected : `${detected.replace(/^port: .*\n/m, "")}port: ${port}\n`;
  const fields = manifest === unedited ? {} : { unedited_manifest: unedited };
  const checked = await checkManifest(mesh, { manifest }, options.signal);
  const claim = await checkedClaim(mesh, checked, manifest, {}, options);
  await planOf(mesh, { manifest, ...fields }, options.signal);
  return release(mesh, { name, manifest, fields: { ...fields, ...claim }, warnings }, options);
}

/** Without this header, the node finishes a deploy whose request was aborted. */
const CANCEL_ON_ABORT = { "freecloud-on-disconnect": "cancel" };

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
  let progress: Reply | undefined;
  const action = async (send: Send) => {
    mayMove = isNodeFailure;
    await storeSecrets(send, true);
    const upload = archive && (await send({ ...call, path: "/v1/bundles", content: archive, timeoutMs: 600_000 }));
    const bundle = (await upload?.json<Bundle>())?.bundle;
    mayMove = hadNoEffect;
    await storeSecrets(send, false);
    const body = { manifest, bundle, ...prepared.fields, pull: options.pull, detach_data: options.detachData };
    progress = await send({ ...call, headers: CANCEL_ON_ABORT, body });
    return outcomeOf(progress, options);
  };
  try {
    const result = await mesh.atAnyNode(action, (error) => !progress?.hasProgressed && mayMove(error));
    return { ...result, warnings: [...new Set([...warnings, ...result.warnings])] };
  } catch (error) {
    throw mayMove === isNodeFailure ? error : afterWrite(error, call, progress);
  }
}

/** Send a request that starts a rollout, and wait for its outcome. */
export function rollout(mesh: Mesh, path: string, body: unknown, options: RolloutOptions): Promise<DeployLine> {
  const { signal, timeoutMs = WORK_TIMEOUT_MS } = options;
  const call: Call = { method: "POST", path, body, headers: CANCEL_ON_ABORT, signal, timeoutMs };
  return mesh.call(call, (reply) => outcomeOf(reply, options));
}

async function outcomeOf(reply: Reply, { onProgress }: RolloutOptions): Promise<DeployLine> {
  const last = await lastLine<DeployLine>(reply, (line) => line.outcome !== null, onProgress);
  if (last.outcome === "healthy" || last.outcome === "stopped") return last;
  throw last.outcome === "unknown" ? outcomeUnknown(last.text) : new DeployError(last);
}
