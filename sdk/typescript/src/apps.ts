/** Apps: deploys, settings, replicas and logs. */

import {
  deployGit,
  deployImage,
  type DeployOptions,
  type GitSource,
  type ImageSource,
  type ReleaseOptions,
  rollout,
  type RolloutOptions,
} from "./deploy.js";
import { localError } from "./errors.js";
import { specific, usage } from "./errorTree.js";
import { type CallOptions, route } from "./exchange.js";
import { type LogOptions, logsOf } from "./logs.js";
import { type Mesh, WORK_TIMEOUT_MS } from "./mesh.js";
import type * as api from "./schema.js";

const GIT_URL = /^((https?|ssh|git):\/\/|[\w.-]+@[\w.-]+:)/i;

export type DeployFolder = (mesh: Mesh, folder: string, options: DeployOptions) => Promise<api.DeployLine>;

export interface SettingsOptions extends ReleaseOptions {
  /** Keys that return to the manifest's value. */
  unset?: string[];
  /** Keys that are removed, even if the manifest has them. */
  remove?: string[];
  secrets?: Record<string, string>;
  removeSecrets?: string[];
}

export interface RollbackOptions {
  to?: number;
  /** Give the app's own secrets the values that this release last ran with. */
  restoreSecrets?: boolean;
  /** Only describe the rollback. */
  dryRun?: boolean;
}

export interface ProgressOptions extends CallOptions {
  onProgress?: (line: api.ProjectLine) => void;
}

export interface RestoreOptions extends ProgressOptions {
  /** The number of a checkpoint. The default is the latest. */
  to?: number;
  /** Return only the release, the settings and the secrets. */
  keepData?: boolean;
  /** Keep the present values of its secrets. */
  keepSecrets?: boolean;
}

export interface CloneOptions extends ProgressOptions {
  /** The number of a checkpoint. The default is the present state. */
  to?: number;
  /** The secrets whose values the copy may keep. It stays stopped until each other one is changed or removed. */
  keepSecrets?: string[];
}

export class Apps {
  readonly #mesh: Mesh;
  readonly #deployFolder?: DeployFolder;

  constructor(mesh: Mesh, deployFolder?: DeployFolder) {
    this.#mesh = mesh;
    this.#deployFolder = deployFolder;
  }

  async list(): Promise<api.AppSummary[]> {
    return (await this.#mesh.json<api.Apps>("GET", "/v1/apps")).apps;
  }

  async get(name: string): Promise<api.App> {
    return this.#mesh.json("GET", route`/v1/apps/${name}`);
  }

  /** Deploy a folder, a Git repository or an image, and wait until it is healthy. Throws DeployError otherwise. */
  async deploy(source: string | GitSource | ImageSource, options: DeployOptions = {}): Promise<api.DeployLine> {
    if (typeof source === "string" && GIT_URL.test(source)) source = { git: source };
    if (!source) throw usage("the source of a deploy is empty");
    if (typeof source !== "string") {
      if ("git" in source) return deployGit(this.#mesh, source, options);
      if ("image" in source) return deployImage(this.#mesh, source, options);
      throw usage("the source of a deploy must be a path, { git } or { image }");
    }
    if (!this.#deployFolder) throw usage("a browser cannot deploy a folder", { hint: "pass { git } or { image }" });
    try {
      return await this.#deployFolder(this.#mesh, source, options);
    } catch (error) {
      throw specific(error);
    }
  }

  async settings(name: string): Promise<api.Setting[]> {
    return (await this.get(name)).settings;
  }

  /** Change settings, such as `{ "env.MODE": "fast" }`, in one release, and wait until it is healthy. */
  async set(name: string, values: Record<string, string | number | boolean>, options: SettingsOptions = {}) {
    const set = Object.fromEntries(Object.entries(values).map(([key, value]) => [key, settingText(key, value)]));
    const { unset, remove, secrets, removeSecrets, detachData } = options;
    const body = { set, unset, remove, secrets, remove_secrets: removeSecrets, detach_data: detachData };
    return rollout(this.#mesh, route`/v1/apps/${name}/settings`, body, options);
  }

  async scale(name: string, replicas: number): Promise<api.Scaled> {
    return this.#mesh.json("POST", route`/v1/apps/${name}/scale`, { body: { replicas } });
  }

  /** Replace the replicas one by one, and wait for the last. */
  async restart(name: string, options: CallOptions & { onProgress?: (line: api.RestartLine) => void } = {}) {
    const call = { ...options, method: "POST", path: route`/v1/apps/${name}/restart` };
    const last = await this.#mesh.progress<api.RestartLine>(call, (line) => !!line.outcome, options.onProgress);
    if (last.outcome !== "restarted") throw specific(localError("failed", last.text));
    return last;
  }

  async stop(name: string): Promise<api.AppStopped> {
    return this.#mesh.json("POST", route`/v1/apps/${name}/stop`);
  }

  async start(name: string, options: RolloutOptions = {}): Promise<api.DeployLine> {
    return rollout(this.#mesh, route`/v1/apps/${name}/start`, undefined, options);
  }

  /** Start a rollback to the release `to`, or to the previous one. */
  async rollback(name: string, { to, restoreSecrets, dryRun }: RollbackOptions = {}): Promise<api.RolledBack> {
    const body = { to, restore_secrets: restoreSecrets, dry_run: dryRun };
    return this.#mesh.json("POST", route`/v1/apps/${name}/rollback`, { body, timeoutMs: WORK_TIMEOUT_MS });
  }

  async releases(name: string): Promise<api.ReleaseDetails[]> {
    return (await this.#mesh.json<api.Releases>("GET", route`/v1/apps/${name}/releases`)).releases;
  }

  /** List the checkpoints of an app or a project, which may have been removed. */
  async history(name: string): Promise<api.AppHistory> {
    return this.#mesh.json("GET", route`/v1/apps/${name}/checkpoints`);
  }

  /** Save the release, secrets and data now. The result has the number in `checkpoint`. Throws if it is incomplete. */
  async checkpoint(name: string, options: ProgressOptions = {}): Promise<api.ProjectLine> {
    return this.#follow(route`/v1/apps/${name}/checkpoints`, {}, options);
  }

  /** Describe what `restore` would change and lose. */
  async planRestore(name: string, options: Omit<RestoreOptions, "onProgress"> = {}): Promise<api.ProjectRollback> {
    const { to, keepData, keepSecrets, signal, timeoutMs = WORK_TIMEOUT_MS } = options;
    const query = { to, keep_data: keepData || undefined, keep_secrets: keepSecrets || undefined };
    return this.#mesh.json("GET", route`/v1/apps/${name}/restore`, { query, signal, timeoutMs });
  }

  /** Return to a checkpoint, and wait until the app runs. The result's `checkpoint` and `keep_data` undo that. */
  async restore(name: string, options: RestoreOptions = {}): Promise<api.ProjectLine> {
    const body = { to: options.to, keep_data: options.keepData, keep_secrets: options.keepSecrets };
    return this.#follow(route`/v1/apps/${name}/restore`, body, options);
  }

  /** Describe what `clone` would copy, and name the secrets that need a confirmation. */
  async planClone(name: string, newName: string, { to }: { to?: number } = {}): Promise<api.ClonePlan> {
    const request = { body: { name: newName, to }, isRead: true, timeoutMs: WORK_TIMEOUT_MS };
    return this.#mesh.json("POST", route`/v1/apps/${name}/clone/plan`, request);
  }

  /** Make a private copy of an app or a project, with data of its own. */
  async clone(name: string, newName: string, options: CloneOptions = {}): Promise<api.ProjectLine> {
    const body = { name: newName, to: options.to, keep_secrets: options.keepSecrets };
    return this.#follow(route`/v1/apps/${name}/clone`, body, options);
  }

  /** Give an app or a project another name. It keeps its data, its domains and its tokens. */
  async rename(name: string, newName: string, options: ProgressOptions = {}): Promise<api.ProjectLine> {
    return this.#follow(route`/v1/apps/${name}/rename`, { name: newName }, options);
  }

  async #follow(path: string, body: object, options: ProgressOptions): Promise<api.ProjectLine> {
    const { onProgress, signal, timeoutMs = WORK_TIMEOUT_MS } = options;
    const call = { method: "POST", path, body, signal, timeoutMs };
    const last = await this.#mesh.progress<api.ProjectLine>(call, (line) => !!line.outcome, onProgress);
    if (last.outcome === "healthy") return last;
    const details = last.services.filter(({ state }) => state === "failed").map(({ detail }) => detail);
    const hint = last.rollback && `\`${last.rollback}\` returns to the saved state`;
    throw specific(localError("failed", last.text, { detail: [...details, ...last.warnings].join("; "), hint }));
  }

  logs(name: string, options: LogOptions = {}): AsyncGenerator<api.LogLine> {
    return logsOf(this.#mesh, name, options);
  }

  /** Remove an app. Its data stays, with its secrets and stored settings, until `purge`. */
  async remove(name: string): Promise<api.AppRemoved> {
    return this.#mesh.json("DELETE", route`/v1/apps/${name}`);
  }

  /** List the removed apps that still hold data. */
  async removed(): Promise<api.KeptApp[]> {
    return (await this.#mesh.json<api.RemovedApps>("GET", "/v1/removed-apps")).apps;
  }

  /** Permanently delete the data, secrets and settings of a removed app or project. */
  async purge(name: string, { dryRun }: { dryRun?: boolean } = {}): Promise<api.AppsPurged> {
    const query = { dry_run: dryRun || undefined };
    return this.#mesh.json("DELETE", route`/v1/removed-apps/${name}`, { query, timeoutMs: WORK_TIMEOUT_MS });
  }
}

function settingText(key: string, value: unknown): string {
  if (typeof value === "string" || typeof value === "number" || typeof value === "boolean") return String(value);
  throw usage(`the value of ${key} must be a string, a number or a boolean`, { hint: "use `unset` or `remove`" });
}
