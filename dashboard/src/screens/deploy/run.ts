/** The state of a deploy that has started, and how the node's reports change it. */

import type { ApiError } from "@/api/errors";
import type { App, DeployLine, ServiceResult } from "@sdk/schema";

export const OUTPUT_LINES_MAX = 2000;

export type Stage = "packing" | "uploading" | "secrets" | "rollout";

export interface Result {
  /** "error" means that a request failed; the others are the release's outcome. */
  outcome: NonNullable<DeployLine["outcome"]> | "error";
  text: string;
  error?: ApiError;
  urls: string[];
  warnings: string[];
  /** Who can reach the app, if an ingress is open. */
  access?: string | undefined;
  /** The last log lines of a failed release that the output does not show already. */
  log: string[];
  /** The state in which the deploy of a compose project left each service. */
  services?: ServiceResult[];
}

export interface Run {
  stage: Stage;
  percent: number;
  status: string;
  release: number | null;
  output: string[];
  droppedLines: number;
  /** The node that was lost in the middle of the deploy. */
  lostNode?: string;
  /** The latest progress of each service of a compose project. */
  services?: ReadonlyMap<string, string>;
  result?: Result;
}

export const NEW_RUN: Run = { stage: "packing", percent: 0, status: "", release: null, output: [], droppedLines: 0 };

export function resultOf(outcome: Result["outcome"], text: string, more: Partial<Result> = {}): Result {
  return { outcome, text, urls: [], warnings: [], log: [], ...more };
}

/** Return whether the release was made and has not failed. That of a stopped app waits for its start. */
export function isDeployed(result: Result | undefined): boolean {
  return result?.outcome === "healthy" || result?.outcome === "stopped";
}

export function withOutput(run: Run, lines: string[]): Run {
  const output = [...run.output, ...lines];
  const excess = Math.max(0, output.length - OUTPUT_LINES_MAX);
  return { ...run, output: output.slice(excess), droppedLines: run.droppedLines + excess };
}

export function withLine(run: Run, line: DeployLine): Run {
  const text = line.text.replace(`${line.app}: `, "");
  const next = { ...withOutput(run, line.output), release: line.release };
  if (!line.outcome) return { ...next, status: text };
  const { urls, warnings, access } = line;
  const log = unseen(line.log, next.output);
  return { ...next, result: resultOf(line.outcome, text, { urls, warnings, access, log }) };
}

/** Remove the end of the output from a log, matching backwards from its last line. */
function unseen(log: string[], output: string[]): string[] {
  let last = output.length - 1;
  const isShown = (line: string) => line === output[last] && last-- >= 0;
  return log
    .toReversed()
    .filter((line) => !isShown(line))
    .reverse();
}

/** What identifies a release whose number the lost node did not report. */
export interface Submitted {
  /** Undefined for an image that needs no files. */
  bundle: string | undefined;
  /** The app's highest release number before the deploy. */
  after: number;
}

/** Derive the progress from the app's state, for a deploy whose own stream was lost. */
export function withApp(run: Run, app: App, submitted: Submitted): Run {
  const ours = app.releases.find((each) =>
    run.release === null
      ? each.release > submitted.after && each.bundle === (submitted.bundle ?? each.bundle)
      : each.release === run.release,
  );
  if (!ours) return run; // this node may not have heard of it yet
  const { release } = ours;
  const end = (...result: Parameters<typeof resultOf>) => ({ ...run, release, result: resultOf(...result) });
  const why = app.reason || `release ${release} did not become healthy`;
  if (app.release > release) return end("unknown", `another deploy replaced this one with release ${app.release}`);
  if (app.release < release) return end("rolled-back", `${why}; release ${app.release} keeps serving`);
  if (app.state === "failed") return end("failed", why);
  if (app.stopped)
    return end("stopped", `the app is stopped, so the release waits for \`freecloud apps start ${app.name}\``);
  const { urls, warnings } = app;
  if (app.state === "stable") return end("healthy", `release ${release} is running`, { urls, warnings });
  const healthy = app.placed.filter((replica) => replica.release === release && replica.health === "healthy");
  return { ...run, release, status: `${healthy.length} of ${app.replicas} replicas healthy` };
}
