/** Secrets, domains, volumes, nodes and events. */

import { EventCursor } from "./cursors.js";
import { usage } from "./errorTree.js";
import { type CallOptions, route } from "./exchange.js";
import type { Mesh } from "./mesh.js";
import type * as api from "./schema.js";

/** Names the app whose own secrets are meant. Without it, they are the mesh's. */
export interface SecretScope {
  app?: string;
}

export interface VolumeOptions extends CallOptions {
  onProgress?: (line: api.VolumeProgress) => void;
}

abstract class Resource {
  constructor(protected readonly mesh: Mesh) {}
}

export class Secrets extends Resource {
  /** List names and times. A value cannot be read back. */
  list(): Promise<api.Secret[]>;
  list(scope: Required<SecretScope>): Promise<api.AppSecret[]>;
  async list({ app }: SecretScope = {}): Promise<api.Secret[] | api.AppSecret[]> {
    const all = await this.mesh.json<api.Secrets>("GET", "/v1/secrets");
    return app === undefined ? all.secrets : all.app_secrets.filter((secret) => secret.app === app);
  }

  async set(name: string, value: string, { app }: SecretScope = {}): Promise<void> {
    if (app === undefined) return void (await this.mesh.json("PUT", route`/v1/secrets/${name}`, { body: { value } }));
    const body = { values: { [name]: value ?? null } };
    const { stored, warnings } = await this.mesh.json<api.AppSecretsChanged>("POST", route`/v1/apps/${app}/secrets`, {
      body,
    });
    if (!stored.includes(name)) throw usage(`cannot set the secret ${name} of ${app}`, { detail: warnings.join("; ") });
  }

  async remove(name: string, { app }: SecretScope = {}): Promise<void> {
    const path = app === undefined ? route`/v1/secrets/${name}` : route`/v1/apps/${app}/secrets/${name}`;
    await this.mesh.json("DELETE", path);
  }
}

export class Domains extends Resource {
  async list({ app }: { app?: string } = {}): Promise<api.Domain[]> {
    return (await this.mesh.json<api.Domains>("GET", "/v1/domains", { query: { app } })).domains;
  }

  async add(name: string, { app }: { app: string }): Promise<api.Domain> {
    return this.mesh.json("POST", "/v1/domains", { body: { name, app } });
  }

  async remove(name: string): Promise<api.DomainRemoved> {
    return this.mesh.json("DELETE", route`/v1/domains/${name}`);
  }
}

export class Volumes extends Resource {
  async list({ app }: { app?: string } = {}): Promise<api.Volume[]> {
    return (await this.mesh.json<api.Volumes>("GET", "/v1/volumes", { query: { app } })).volumes;
  }

  async snapshots(app: string): Promise<api.VolumeSnapshot[]> {
    return (await this.mesh.json<api.VolumeSnapshots>("GET", route`/v1/volumes/${app}/snapshots`)).snapshots;
  }

  async snapshot(app: string, options: VolumeOptions = {}): Promise<api.VolumeProgress> {
    return this.#run(route`/v1/volumes/${app}/snapshots`, {}, options);
  }

  /** Restore all volumes of an app, or the one named. */
  async restore(app: string, snapshot: number, options: VolumeOptions & { volume?: string } = {}) {
    return this.#run(route`/v1/volumes/${app}/restore`, { snapshot, volume: options.volume }, options);
  }

  #run(path: string, body: object, { onProgress, ...options }: VolumeOptions): Promise<api.VolumeProgress> {
    return this.mesh.progress({ ...options, method: "POST", path, body }, (line) => line.phase === "done", onProgress);
  }
}

export class Nodes extends Resource {
  async list(): Promise<api.Node[]> {
    return (await this.mesh.json<api.Nodes>("GET", "/v1/nodes")).nodes;
  }

  async get(name: string): Promise<api.Node> {
    return this.mesh.json("GET", route`/v1/nodes/${name}`);
  }
}

export class Events extends Resource {
  /** List the recent events of the node that responds. */
  list(): Promise<api.Event[]> {
    return this.mesh.call({ method: "GET", path: "/v1/events" }, (reply) => reply.allLines<api.Event>());
  }

  /** Yield recent and new events. Each node has its own, so an event of the kind `reconnected` marks a possible gap. */
  follow(options: CallOptions = {}): AsyncGenerator<api.Event> {
    const call = { ...options, method: "GET", path: "/v1/events", query: { follow: true } };
    return this.mesh.follow(call, new EventCursor());
  }
}
