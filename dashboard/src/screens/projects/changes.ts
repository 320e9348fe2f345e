/** The changes of whole apps and projects that this page has started. They outlive the screen, and a sign-out forgets them. */

import { useEffect } from "react";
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

export type Kind = "install" | "update" | "rollback" | "restore" | "checkpoint" | "clone" | "rename";

export interface Change {
  kind: Kind;
  /** The id of its job on the node. */
  job: string;
  run: Run;
  /** The checkpoint that has the state before this change, if the last line names one. */
  checkpoint?: number;
  /** Whether a return to that checkpoint should keep the data, because this change replaced none. */
  keepData?: boolean;
  /** The route of a screen that shows it. */
  route: string;
  /** Where to go after a failure. */
  back?: { label: string; route: string };
  /** The name from which it is cloned or renamed. */
  original?: string;
}

/** Sends the request. The options must reach `api.POST`. */
export type Send = (options: {
  parseAs: "stream";
  signal: AbortSignal;
  headers: Record<string, string>;
}) => Parameters<typeof lines>[0];

const DONE: Record<Kind, string> = {
  install: "installed",
  update: "updated",
  rollback: "rolled back",
  restore: "restored",
  checkpoint: "saved",
  clone: "cloned",
  rename: "renamed",
};

/** The latest change of each app or project. */
export const useChanges = create<ReadonlyMap<string, Change>>(() => new Map());
let signIn = new AbortController();
/** The name whose change the open screen shows. */
let shown: string | undefined;

export function isRunning(change: Change | undefined): boolean {
  return change !== undefined && !change.run.result;
}

/** Return why another change cannot start now, or undefined if it can. */
export function reasonToWait(change: Change | undefined): string | undefined {
  return isRunning(change) ? `Wait until the ${change?.kind} has ended.` : undefined;
}

/** Return the screen with the history of an app or a project that consists of `apps`. */
export function routeOf(name: string, apps: string[]): string {
  return apps.includes(name) ? `/apps/${name}/history` : projectRoute(name);
}

/** Return the change for a screen to show. Leaving it forgets a success; a failure stays, because it has the way back. */
export function useShownChange(name: string): Change | undefined {
  useEffect(() => {
    shown = name;
    return () => {
      shown = undefined;
      if (useChanges.getState().get(name)?.run.result?.outcome === "healthy") dismiss(name);
    };
  }, [name]);
  return useChanges((changes) => changes.get(name));
}

/** Describe the outcome of a change that has ended. */
export function headline(project: string, { kind, run, checkpoint, original }: Change): string {
  const outcome = run.result?.outcome;
  if (kind === "checkpoint" && checkpoint !== undefined) {
    return `Checkpoint ${checkpoint} of ${project} is ${outcome === "healthy" ? "saved" : "incomplete"}`;
  }
  if (outcome === "healthy")
    return original ? `${original} is ${DONE[kind]} to ${project}` : `${project} is ${DONE[kind]}`;
  const subject = `${kind} of ${original ?? project}`;
  if (outcome === "unknown") return `The outcome of the ${subject} is not known`;
  return `The ${subject} ${run.result?.error?.code === "deploy.cancelled" ? "was cancelled" : "failed"}`;
}

/** Forget a change that has ended. */
export function dismiss(project: string): void {
  useChanges.setState((all) => new Map([...all].filter(([name, each]) => name !== project || isRunning(each))), true);
}

/**
 * Start a change, and follow it in the background. Resolves once the node has accepted the request, and rejects with
 * the node's refusal, so that a form can show it.
 */
export function startChange(
  project: string,
  about: Pick<Change, "kind" | "route" | "back" | "original">,
  send: Send,
): Promise<void> {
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
        report({ run: withProjectLine(change.run, line), checkpoint: line.checkpoint, keepData: line.keep_data });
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

function resultOfFailure(kind: Kind, failure: unknown) {
  const error = asApiError(failure);
  if (!isLost(error)) return resultOf("error", error.message, { error });
  return resultOf("unknown", `${error.message}; the ${kind} continues unless that node has stopped`);
}

/** Report the end to a user who has gone to another screen. */
function announce(project: string, change: Change): void {
  if (shown === project) return;
  const show = change.run.result?.outcome === "healthy" ? toast.success : toast.error;
  show(headline(project, change), { action: { label: "Show", onClick: () => navigate(change.route) } });
}

onScopeLost("deploy", () => {
  signIn.abort();
  signIn = new AbortController();
  useChanges.setState(new Map(), true);
});
