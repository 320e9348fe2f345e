/** Buckets and objects. */

import { contentTypeOf } from "./contentTypes.js";
import type { Source } from "./endpoint.js";
import { FreecloudError, localProblem } from "./errors.js";
import { ConflictError, streamCut, UnavailableError, usage } from "./errorTree.js";
import { type Call, type CallOptions, type Reply, route } from "./exchange.js";
import { isNodeFailure, type Mesh } from "./mesh.js";
import type * as api from "./schema.js";
import { chunksOf } from "./streams.js";

const DEFAULT_BUCKET = "files";
const UPLOAD_TIMEOUT_MS = 600_000;
const SHARE_LIFE_MS = 24 * 3_600_000;
const READ_BYTES_MAX = 1024 * 1024 * 1024;
const FRUITLESS_RESUMES_MAX = 3;

export type Content = Blob | Uint8Array | ReadableStream<Uint8Array> | AsyncIterable<Uint8Array>;

export interface BucketOptions extends CallOptions {
  /** The default is `files`, which the first upload creates. */
  bucket?: string;
}

export interface UploadOptions extends BucketOptions {
  /** The default is the file's name. */
  key?: string;
  /** The default is the Blob's, or is guessed from the key. */
  contentType?: string;
}

/** An object that is being downloaded. Iterate over it once, or close it. */
export interface OpenObject extends AsyncIterable<Uint8Array> {
  size: number;
  etag: string;
  contentType: string;
  /** The modification time that the upload has stored, or else the time of the upload, in Unix milliseconds. */
  modifiedMs: number;
  close: () => void;
}

export class Storage {
  readonly #mesh: Mesh;

  constructor(mesh: Mesh) {
    this.#mesh = mesh;
  }

  async buckets(): Promise<api.Bucket[]> {
    return this.#mesh.call({ method: "GET", path: "/v1/buckets" }, async (reply) => {
      const found = await reply.json<api.Buckets>();
      if (!found.unavailable_groups?.length) return found.buckets;
      const detail = "the node has no copy of a part of the index yet";
      throw new UnavailableError(localProblem("unavailable", "cannot list all buckets", { detail }));
    });
  }

  async createBucket(name: string, options: { quotaBytes?: number } = {}): Promise<api.BucketChanged> {
    return this.#mesh.json("PUT", route`/v1/buckets/${name}`, { query: { quota_bytes: options.quotaBytes } });
  }

  async removeBucket(name: string): Promise<api.BucketChanged> {
    return this.#mesh.json("DELETE", route`/v1/buckets/${name}`);
  }

  /** Yield the objects in the order of their keys, and fetch further pages as needed. */
  async *list(options: BucketOptions & { prefix?: string; pageSize?: number } = {}): AsyncGenerator<api.StoredObject> {
    const { bucket = DEFAULT_BUCKET, prefix, pageSize: limit, ...rest } = options;
    for (let after: string | undefined; after !== "";) {
      const query = { prefix, after, limit };
      const page: api.ObjectPage = await this.#mesh.json("GET", route`/v1/buckets/${bucket}`, { ...rest, query });
      yield* page.objects;
      after = page.after;
    }
  }

  async upload(content: Content, options: UploadOptions = {}): Promise<api.StoredObject> {
    const body = bodyOf(content);
    const key = options.key ?? (content instanceof File ? content.name : undefined);
    const contentType = options.contentType ?? (body instanceof Blob && body.type ? body.type : undefined);
    return this.put(body, { ...options, key, contentType });
  }

  protected async put(content: Blob | Source, options: UploadOptions): Promise<api.StoredObject> {
    const { bucket = DEFAULT_BUCKET, key, signal } = options;
    if (key === undefined) throw usage("this upload needs a key", { hint: 'pass { key: "NAME" }' });
    const path = route`/v1/buckets/${bucket}/${key}`;
    if (bucket === DEFAULT_BUCKET) await this.#createDefaultBucket(signal);
    // A browser reports no progress, so the limit grows by a second for every 100 kB.
    const { timeoutMs = UPLOAD_TIMEOUT_MS + (content instanceof Blob ? content.size / 100 : 0) } = options;
    const { contentType = contentTypeOf(key) } = options;
    const headers = contentType ? { "content-type": contentType } : undefined;
    return this.#mesh.json("PUT", path, { content, headers, signal, timeoutMs });
  }

  async #createDefaultBucket(signal?: AbortSignal): Promise<void> {
    const query = { name: DEFAULT_BUCKET };
    const { buckets } = await this.#mesh.json<api.Buckets>("GET", "/v1/buckets", { query, signal });
    if (buckets.some((each) => each.name === DEFAULT_BUCKET)) return;
    await this.createBucket(DEFAULT_BUCKET).catch((error: unknown) => {
      if (!(error instanceof ConflictError)) throw error; // otherwise another client was faster
    });
  }

  /** Start a download. If its node fails, it continues at another one, unless the object has changed. */
  async open(key: string, { bucket = DEFAULT_BUCKET, ...options }: BucketOptions = {}): Promise<OpenObject> {
    // Without `download`, a browser would inflate an object that has a Content-Encoding.
    const call = { ...options, method: "GET", path: route`/v1/buckets/${bucket}/${key}`, query: { download: true } };
    return new Download(this.#mesh, call, await this.#mesh.call(call, (reply) => reply));
  }

  /** Return a whole object of at most 1 GiB. */
  async read(key: string, options?: BucketOptions): Promise<Blob> {
    const object = await this.open(key, options);
    if (object.size > READ_BYTES_MAX) {
      object.close();
      throw usage(`${key} is larger than 1 GiB`, { hint: "stream it with `open`" });
    }
    const parts: Blob[] = [];
    for await (const chunk of object) parts.push(new Blob([chunk as Uint8Array<ArrayBuffer>]));
    return new Blob(parts, { type: object.contentType });
  }

  async remove(key: string, { bucket = DEFAULT_BUCKET, ...options }: BucketOptions = {}): Promise<void> {
    await this.#mesh.json("DELETE", route`/v1/buckets/${bucket}/${key}`, options);
  }

  /** Rename an object. It never replaces another one. */
  async rename(key: string, to: string, { bucket = DEFAULT_BUCKET, ...options }: BucketOptions = {}): Promise<void> {
    const call = { ...options, method: "POST", path: route`/v1/renames/${bucket}`, body: { key, to } };
    await this.#mesh.progress<api.RenameProgress>(call, (line) => line.done);
  }

  /** Create a link that needs no token. It lasts a day by default. */
  async share(key: string, options: BucketOptions & { lifeMs?: number } = {}): Promise<api.Share> {
    const { bucket = DEFAULT_BUCKET, lifeMs = SHARE_LIFE_MS, ...rest } = options;
    return this.#mesh.json("POST", "/v1/shares", { ...rest, body: { bucket, key, life_ms: lifeMs } });
  }

  /** List the share links that work, in `bucket` or else in all buckets. */
  async shares({ bucket, ...options }: CallOptions & { bucket?: string } = {}): Promise<api.ListedShare[]> {
    const found: api.ListedShare[] = [];
    for (let after: string | undefined; after !== "";) {
      const page: api.SharePage = await this.#mesh.json("GET", "/v1/shares", { ...options, query: { bucket, after } });
      found.push(...page.shares);
      after = page.after;
    }
    return found;
  }

  /** End a share link. */
  async unshare(id: string, options: CallOptions = {}): Promise<void> {
    await this.#mesh.json("DELETE", route`/v1/shares/${id}`, options);
  }
}

function bodyOf(content: Content): Blob | Source {
  if (content instanceof Blob) return content;
  if (content instanceof Uint8Array) return new Blob([content as Uint8Array<ArrayBuffer>]);
  if (content instanceof ReadableStream) return { isRepeatable: false, open: () => chunksOf(content) };
  if (Symbol.asyncIterator in Object(content)) return { isRepeatable: false, open: () => content };
  throw usage("the content of an upload must be a Blob, a Uint8Array or a stream");
}

class Download implements OpenObject {
  readonly size: number;
  readonly etag: string;
  readonly contentType: string;
  readonly modifiedMs: number;
  readonly #mesh: Mesh;
  readonly #call: Call;
  #reply: Reply;
  #isUsed = false;
  #isClosed = false;

  constructor(mesh: Mesh, call: Call, reply: Reply) {
    this.#mesh = mesh;
    this.#call = call;
    this.#reply = reply;
    this.size = Number(reply.header("content-length"));
    this.etag = reply.header("etag")?.replaceAll('"', "") ?? "";
    this.contentType = reply.header("content-type") ?? "";
    const stored = /^-?\d{1,10}(\.\d+)?$/.exec(reply.header("x-amz-meta-mtime") ?? "");
    this.modifiedMs = stored ? Number(stored[0]) * 1000 : Date.parse(reply.header("last-modified") ?? "") || 0;
  }

  close(): void {
    this.#isClosed = true;
    this.#reply.close();
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Uint8Array> {
    if (this.#isUsed || this.#isClosed) throw usage("a download can be read only once");
    this.#isUsed = true;
    for (let offset = 0, fruitless = 0; ; this.#reply = await this.#resume(offset)) {
      try {
        for await (const chunk of this.#reply.chunks) {
          [offset, fruitless] = [offset + chunk.length, 0];
          yield chunk;
        }
        // A proxy that compresses a response drops its length.
        if (!(offset < this.size)) return;
        throw streamCut(`the download ended after ${offset} of ${this.size} bytes`);
      } catch (error) {
        if (this.#isClosed || !isNodeFailure(error) || ++fruitless > FRUITLESS_RESUMES_MAX) throw error;
        if (offset === this.size) return;
      }
    }
  }

  async #resume(offset: number): Promise<Reply> {
    const title = `the download ended after ${offset} of ${this.size} bytes, and cannot be continued`;
    const headers = { "if-match": `"${this.etag}"`, range: `bytes=${offset}-` };
    this.#mesh.moveOn();
    const reply = await this.#mesh
      .call({ ...this.#call, headers }, (opened) => opened)
      .catch((error: unknown) => {
        throw error instanceof FreecloudError ? streamCut(title, error) : error;
      });
    if (reply.header("content-range")?.startsWith(`bytes ${offset}-`)) return reply;
    reply.close();
    throw streamCut(title, "the node did not return the requested range");
  }
}
