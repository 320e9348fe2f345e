/** The client that `connect` returns. */

import { Apps, type DeployFolder } from "./apps.js";
import { Database } from "./database.js";
import type { RequestOptions } from "./exchange.js";
import type { Mesh } from "./mesh.js";
import { Domains, Events, Nodes, Secrets, Volumes } from "./resources.js";
import type { Status } from "./schema.js";
import type { Storage } from "./storage.js";

export class Cloud<S extends Storage = Storage> {
  readonly apps: Apps;
  readonly db: Database;
  readonly secrets: Secrets;
  readonly domains: Domains;
  readonly volumes: Volumes;
  readonly nodes: Nodes;
  readonly events: Events;
  readonly #mesh: Mesh;

  constructor(
    mesh: Mesh,
    readonly storage: S,
    deployFolder?: DeployFolder,
  ) {
    this.#mesh = mesh;
    this.apps = new Apps(mesh, deployFolder);
    this.db = new Database(mesh);
    this.secrets = new Secrets(mesh);
    this.domains = new Domains(mesh);
    this.volumes = new Volumes(mesh);
    this.nodes = new Nodes(mesh);
    this.events = new Events(mesh);
  }

  status(): Promise<Status> {
    return this.#mesh.json("GET", "/v1/status");
  }

  /** Call any route. Returns its JSON, an array of the lines of a stream, or else its text; at most 64 MiB. */
  request<T = unknown>(method: string, path: string, options: RequestOptions = {}): Promise<T> {
    return this.#mesh.call({ ...options, method: method.toUpperCase(), path }, async (reply) => {
      const type = reply.header("content-type") ?? "";
      if (type.startsWith("application/json")) return reply.json<T>();
      return (type.startsWith("application/x-ndjson") ? await reply.allLines() : await reply.text()) as T;
    });
  }

  /** Close the connections, including those of running calls. Idle ones never keep a program running. */
  close(): void {
    this.#mesh.close();
  }
}
