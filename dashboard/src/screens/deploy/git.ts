/** A deploy from a Git repository. Its state outlives the screen, so that leaving does not end the request. */

import { create } from "zustand";

import { api, call, lines } from "@/api/client";
import { asApiError } from "@/api/errors";
import { withConsent } from "@/components/DetachQuestion";
import { command } from "@/lib/command";
import type { DeployLine } from "@sdk/schema";

import { atThisNode, isLost } from "./deploy";
import { NEW_RUN, resultOf, type Run, withLine } from "./run";

export interface GitForm {
  url: string;
  ref: string;
  path: string;
  name: string;
  follow: boolean;
}

export const EMPTY_FORM: GitForm = { url: "", ref: "", path: "", name: "", follow: true };

interface GitDeploy {
  form: GitForm;
  /** The app's name, as far as the node has reported it. */
  app?: string;
  run?: Run;
}

export const useGitDeploy = create<GitDeploy>(() => ({ form: EMPTY_FORM }));

export function isSsh(url: string): boolean {
  return /^(ssh:\/\/|[^/\s]+@[^/\s]+:)/i.test(url);
}

export function commandOf({ url, ref, path, name, follow }: GitForm, hasSecrets: boolean): string {
  const flags = Object.entries({ "--ref": ref, "--path": path, "--name": name }).filter(([, value]) => value);
  return command("deploy", url, ...flags.flat(), ...(hasSecrets ? ["--env-file", ".env"] : []), follow && "--follow");
}

/** Store the token, if there is one, and deploy. The last state has a result. */
export async function deployRepository(form: GitForm, token: string, values: Map<string, string>): Promise<void> {
  let run: Run = { ...NEW_RUN, stage: "rollout", status: "asking the node" };
  useGitDeploy.setState({ run, app: undefined });
  try {
    if (token) await call(api.POST("/v1/git/credentials", { body: { url: form.url, token } }));
    await atThisNode(new AbortController().signal, async (signal) => {
      // The OpenAPI document does not give the type of these values.
      const secrets = Object.fromEntries(values) as Record<string, never>;
      const progress = withConsent((consent) =>
        lines<DeployLine>(
          api.POST("/v1/git/deploys", { body: { ...form, secrets, ...consent }, parseAs: "stream", signal }),
        ),
      );
      for await (const line of progress) {
        run = withLine(run, line);
        useGitDeploy.setState({ run, app: line.app });
      }
    });
  } catch (failure) {
    const error = asApiError(failure);
    if (!isLost(error)) run = { ...run, result: resultOf("error", error.message, { error }) };
  }
  const lost = resultOf(
    "unknown",
    "the connection to the node was lost; the deploy continues unless that node has stopped",
  );
  useGitDeploy.setState({ run: { result: lost, ...run } });
}
