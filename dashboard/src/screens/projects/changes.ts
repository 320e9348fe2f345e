/** The installs, updates and rollbacks that this page has started. They outlive the screen, and a sign-out forgets them. */

import { toast } from "sonner";
import { create } from "zustand";

import { call, lines } from "@/api/client";
import { asApiError, localError } from "@/api/errors";
import { projectRoute } from "@/screens/apps/parts";
import { withProjectLine } from "@/screens/deploy/compose";
import { atThisNode, isLost } from "@/screens/deploy/deploy";
import { NEW_RUN, resultOf, type Run } from "@/screens/deploy/run";
import { onScopeLost } from "@/session/session";
import { navigate } from "@/shell/route";
import type { ProjectLine } from "@sdk/schema";

export type Kind = "install" | "update" | "rollback";

export interface Change {
  kind: Kind;
  /** The id of its job on the node. */
  job: string;
  run: Run;
  /** The checkpoint that has the state before this change, if the last line names one. */
  checkpoint?: number;
  /** The route of the form that started it. */
  form?: string;
}

/** Sends the request. The options must reach `api.POST`. */
type Send = (options: {
  parseAs: "stream";
  signal: AbortSignal;
  headers: Record<string, string>;
}) => Parameters<typeof lines>[0];

const DONE: Record<Kind, string> = { install: "installed", update: "updated", rollback: "rolled back" };

/** The latest change of each project. */
export const useChanges = create<ReadonlyMap<string, Change>>(() => new Map());
let signIn = new AbortController();

export function isRunning(change: Change | undefined): boolean {
  return change !== undefined && !change.run.result;
}

/** Describe the outcome of a change that has ended. */
export function headline(project: string, { kind, run }: Change): string {
  if (run.result?.outcome === "healthy") return `${project} is ${DONE[kind]}`;
  if (run.result?.outcome === "unknown") return `The outcome of the ${kind} of ${project} is not known`;
  const isCancelled = run.result?.error?.code === "deploy.cancelled";
  return `The ${kind} of ${project} ${isCancelled ? "was cancelled" : "failed"}`;
}

/** Forget a change that has ended. */
export function dismiss(project: string): void {
  useChanges.setState((all) => new Map([...all].filter(([name, each]) => name !== project || isRunning(each))), true);
}

/**
 * Start a change, and follow it in the background. Resolves once the node has accepted the request, and rejects with
 * the node's refusal, so that a form can show it.
 */
export function startChange(project: string, about: Pick<Change, "kind" | "form">, send: Send): Promise<void> {
  const { signal } = signIn;
  let change: Change = { ...about, job: newJobId(), run: { ...NEW_RUN, stage: "rollout", status: "starting" } };
  let isAccepted = false;
  const report = (more: Partial<Change>) => {
    change = { ...change, ...more };
    if (!signal.aborted) useChanges.setState((all) => new Map(all).set(project, change), true);
  };
  return new Promise((accept, refuse) => {
    const follow = async (either: AbortSignal) => {
      const data = await call(send({ parseAs: "stream", signal: either, headers: { "Freecloud-Job": change.job } }));
      isAccepted = true;
      report({});
      accept();
      for await (const line of lines<ProjectLine>(Promise.resolve({ data }))) {
        report({ run: withProjectLine(change.run, line), checkpoint: checkpointOf(line) });
      }
      if (!change.run.result) throw localError("interrupted", "the connection to the node was lost");
    };
    void atThisNode(signal, follow)
      .catch((failure: unknown) => {
        if (!isAccepted) refuse(asApiError(failure));
        else if (!change.run.result) report({ run: { ...change.run, result: resultOfFailure(change.kind, failure) } });
      })
      .then(() => isAccepted && !signal.aborted && announce(project, change));
  });
}

function newJobId(): string {
  return crypto.getRandomValues(new Uint8Array(6)).toHex();
}

/** The line has the way back only as a command. */
function checkpointOf(line: ProjectLine): number | undefined {
  const number = line.rollback?.match(/ --to (\d+)/)?.[1];
  return number === undefined ? undefined : Number(number);
}

function resultOfFailure(kind: Kind, failure: unknown) {
  const error = asApiError(failure);
  if (!isLost(error)) return resultOf("error", error.message, { error });
  return resultOf("unknown", `${error.message}; the ${kind} continues unless that node has stopped`);
}

/** Report the end to a user who has gone to another screen. */
function announce(project: string, change: Change): void {
  const route = projectRoute(project);
  if (location.hash === `#${route}`) return;
  const show = change.run.result?.outcome === "healthy" ? toast.success : toast.error;
  show(headline(project, change), { action: { label: "Show", onClick: () => navigate(route) } });
}

onScopeLost("deploy", () => {
  signIn.abort();
  signIn = new AbortController();
  useChanges.setState(new Map(), true);
});
