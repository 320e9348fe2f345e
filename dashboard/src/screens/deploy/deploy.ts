/** The steps of a confirmed deploy: pack, upload, store the secrets, and follow the rollout. */

import { type ApiError, asApiError, localError } from "@/api/errors";
import { formatBytes, formatNumber, plural } from "@/lib/format";
import { useConnection } from "@/live/connection";
import { subscribe } from "@/live/topics";
import type { App } from "@sdk/schema";
import { pack } from "@sdk/source/pack";
import type { Selection } from "@sdk/source/select";

import type { Review } from "./machine";
import { node } from "./node";
import { secretsOf } from "./review";
import { NEW_RUN, resultOf, type Run, type Submitted, withApp, withLine } from "./run";
import { type Secrets, valuesToStore } from "./secrets";

export const RELEASE_WAIT_MS = 45_000;
const LOG_LINES = 20;

export interface Reporter {
  onProgress: (run: Run) => void;
  onSecretsStored: () => void;
}

/** Deploy and report each change. The last report has a result, unless the signal aborts first. */
export async function deploy(review: Review, secrets: Secrets, reporter: Reporter, signal: AbortSignal): Promise<void> {
  const progress = new Progress(reporter, signal);
  try {
    const { selection } = review;
    const bundle = selection.files.length > 0 ? await uploadSource(selection, progress, signal) : undefined;
    await checkUnchanged(review);
    signal.throwIfAborted();
    progress.update({ stage: "secrets", status: "" });
    await storeSecrets(review, secrets);
    reporter.onSecretsStored();
    progress.update({ stage: "rollout", status: "creating the release" });
    if (await followStream(review, bundle, progress, signal)) return;
    await followApp(review.name, { bundle, after: newestRelease(review.existing) }, progress, signal);
  } catch (failure) {
    const error = asApiError(failure);
    progress.update({ result: resultOf("error", error.message, { error: explained(error, progress.run) }) });
  }
}

export class Progress {
  run = NEW_RUN;

  constructor(
    private readonly reporter: Pick<Reporter, "onProgress">,
    private readonly signal: AbortSignal,
  ) {}

  update(change: Partial<Run>): void {
    this.run = { ...this.run, ...change };
    if (!this.signal.aborted) this.reporter.onProgress(this.run);
  }

  /** Report once for each percent. */
  advance(percent: number, status: () => string): void {
    if (Math.floor(percent) !== this.run.percent) this.update({ percent: Math.floor(percent), status: status() });
  }
}

const uploadBundle: typeof node.uploadFolder = async (...parts) => (await node.upload(...parts)).bundle;

/** Pack and send files, and return the id under which the node has stored them. */
export async function uploadSource(selection: Selection, progress: Progress, signal: AbortSignal, send = uploadBundle) {
  progress.update({ stage: "packing" });
  const files = plural(selection.files.length, "file");
  const onPacked = (percent: number, count: number) =>
    progress.advance(percent, () => `${formatNumber(count)} of ${files}`);
  const archive = await pack(selection, onPacked, signal);
  progress.update({ stage: "uploading", percent: 0, status: "" });
  const onSent = (bytes: number) =>
    progress.advance((100 * bytes) / archive.size, () => `${formatBytes(bytes)} of ${formatBytes(archive.size)}`);
  return atThisNode(signal, (either) => send(archive, onSent, either));
}

/** Run a request, and give it up when the page moves to another node: a node that hangs closes no connection. */
export async function atThisNode<T>(signal: AbortSignal, request: (signal: AbortSignal) => Promise<T>): Promise<T> {
  const { origin } = useConnection.getState();
  const moved = new AbortController();
  const stop = useConnection.subscribe((now) => now.phase === "live" && now.origin !== origin && moved.abort());
  try {
    return await request(AbortSignal.any([signal, moved.signal]));
  } catch (error) {
    throw moved.signal.aborted ? localError("interrupted", "the connection to the node was lost") : error;
  } finally {
    stop();
  }
}

/** Refuse to replace an app or a secret that appeared after the user saw the review. */
async function checkUnchanged(review: Review): Promise<void> {
  const [app, { present }] = await Promise.all([node.findApp(review.name), secretsOf(review.name, review.manifest)]);
  const secret = review.secrets.shared.find((name) => present.includes(name));
  const hint = "Nothing was changed. Review the deploy again.";
  if (secret) throw localError("conflict", `the secret ${secret} was set after the review`, { hint });
  if (newestRelease(app) === newestRelease(review.existing)) return;
  throw localError("conflict", `${review.name} was ${app ? "deployed" : "removed"} after the review`, { hint });
}

function newestRelease(app: App | undefined): number {
  return Math.max(0, ...(app?.releases.map((each) => each.release) ?? []));
}

async function storeSecrets(review: Review, secrets: Secrets): Promise<void> {
  const { shared, own } = valuesToStore(secrets, review.secrets.shared);
  for (const [name, value] of shared) await node.setSecret(name, value);
  if (review.secrets.own.length > 0) await node.setAppSecrets(review.name, own, review.manifest, { dryRun: false });
}

/** Follow the deploy's own stream. Return false if the node was lost before the outcome. */
async function followStream(review: Review, bundle: string | undefined, progress: Progress, signal: AbortSignal) {
  const lostNode = useConnection.getState().node ?? "the node";
  const fields = review.pull ? { ...review.claim, pull: true } : review.claim;
  try {
    await atThisNode(signal, async (either) => {
      for await (const line of node.deploy(review.manifest, bundle, either, review.unedited, fields))
        progress.update(withLine(progress.run, line));
    });
  } catch (error) {
    if (!isLost(asApiError(error)) && !progress.run.result) throw error;
  }
  if (progress.run.result) return true;
  progress.update({ lostNode, status: "waiting for a node to report the release" });
  return false;
}

export function isLost(error: ApiError): boolean {
  return ["unreachable", "interrupted"].includes(error.problem.code);
}

function explained(error: ApiError, run: Run): ApiError {
  if (!isLost(error)) return error;
  const detail = `No release was created${run.stage === "secrets" ? ", but secrets may have been stored" : ""}.`;
  return localError(error.problem.code, error.message, { detail, hint: "Try again when a node is connected." });
}

/** Follow the app's state through whichever node the page is connected to. */
async function followApp(name: string, submitted: Submitted, progress: Progress, signal: AbortSignal): Promise<void> {
  const cleanups: (() => void)[] = [];
  const [last, app] = await new Promise<[Run, App?]>((resolve, reject) => {
    let isSeen = false;
    const onData = (now: App) => {
      const run = withApp(progress.run, now, submitted);
      isSeen ||= run !== progress.run;
      if (run.result) resolve([run, now]);
      else progress.update(run);
    };
    const timer = setInterval(() => {
      if (isSeen || useConnection.getState().phase !== "live") return;
      resolve([{ ...progress.run, result: resultOf("unknown", "no other node has heard of the release") }]);
    }, RELEASE_WAIT_MS);
    // Until the release is seen, an error only says that this node does not know the app yet.
    const onError = (error: ApiError) => isSeen && reject(error);
    cleanups.push(subscribe("app", { name }, { onData, onError }), () => clearInterval(timer));
    signal.addEventListener("abort", () => resolve([progress.run]), { once: true });
  }).finally(() => cleanups.forEach((cleanup) => cleanup()));
  const { result } = last;
  const hasFailed = app && (result?.outcome === "failed" || result?.outcome === "rolled-back");
  progress.update(hasFailed ? { ...last, result: { ...result, ...(await lastLog(app, last.release)) } } : last);
}

async function lastLog(app: App, release: number | null): Promise<{ log: string[] } | { warnings: string[] }> {
  const older = app.placed.filter((replica) => replica.release !== release).map((replica) => replica.id);
  const log: string[] = [];
  try {
    for await (const line of node.logs(app.name, LOG_LINES)) {
      if (line.replica && !older.includes(line.replica)) log.push(line.text);
    }
  } catch (error) {
    return { warnings: [`cannot get the release's log: ${asApiError(error).message}`] };
  }
  return { log: log.slice(-LOG_LINES) };
}
