/** The form of a hosted node, and the task that it asks for. */

import type { HostingProvider, NodeSource, TaskRequest } from "@sdk/schema";

export interface HostedDraft {
  /** Empty until the user chooses one. */
  provider: string;
  name: string;
  region: string;
  /** Empty for the source that the node would choose. */
  source: "" | "repo" | "image";
  repo: string;
  ref: string;
  image: string;
  keeper: boolean;
}

export const EMPTY_DRAFT: HostedDraft = {
  provider: "",
  name: "",
  region: "",
  source: "",
  repo: "",
  ref: "",
  image: "",
  keeper: false,
};

/** Suggest the provider's name, or the first numbered form of it that is not taken. */
export function freeName(provider: string, taken: string[]): string {
  let name = provider;
  for (let number = 2; taken.includes(name); number += 1) name = `${provider}-${number}`;
  return name;
}

export function describeSource({ image, repo, ref }: NodeSource): string {
  return image || repo + (ref && ` at ${/^[0-9a-f]{40,}$/.test(ref) ? ref.slice(0, 12) : ref}`);
}

/** Build the request. It always has a name, because one without stands for the provider's first node. */
export function hostedRequest(draft: HostedDraft, provider: HostingProvider, taken: string[]): TaskRequest {
  const sources = { "": {}, repo: { repo: draft.repo, ref: draft.ref }, image: { image: draft.image } };
  return {
    action: "add-node",
    provider: provider.name,
    name: draft.name || freeName(provider.name, taken),
    region: draft.region,
    keeper: provider.sleeps && draft.keeper,
    ...sources[draft.source],
  };
}
