/** Tasks that the connected node runs at a provider while its vault is unlocked. */

import { api, call } from "@/api/client";
import { ApiError, localError } from "@/api/errors";
import { command } from "@/lib/command";
import { type Stored } from "@/vault/client";
import type { ProviderTask, TaskRequest } from "@sdk/schema";

const POLL_MS = 300;
const CHECK_S_MAX = 120;

export function startTask(request: TaskRequest): Promise<ProviderTask> {
  return call(api.POST("/v1/provider-tasks", { body: request }));
}

export function readTask(id: string, signal?: AbortSignal): Promise<ProviderTask> {
  return call(api.GET("/v1/provider-tasks/{id}", { params: { path: { id } }, signal }));
}

/** Stop a task that is running, or remove one that has ended from the node's list. */
export async function endTask(id: string): Promise<void> {
  await call(api.DELETE("/v1/provider-tasks/{id}", { params: { path: { id } } }));
}

/** Have the unlocked node check a token that was just stored. If that fails, the previous entry is put back. */
export async function checkOrUndo(provider: string, { undo }: Stored): Promise<ProviderTask> {
  try {
    return await checkLogin(provider);
  } catch (error) {
    await undo().catch((failure: unknown) => {
      throw localError("vault.unchecked", "the token is stored, but it did not pass the check", {
        detail: [error, failure].map((each) => (each as Error).message).join("; "),
        hint: "check, replace or remove it under Credentials > Providers",
      });
    });
    throw error;
  }
}

async function checkLogin(provider: string): Promise<ProviderTask> {
  const deadline = Date.now() + CHECK_S_MAX * 1000;
  let task = await startTask({ action: "check-login", provider });
  while (task.state === "running" && Date.now() < deadline) {
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    task = await readTask(task.id);
  }
  await endTask(task.id);
  if (task.problem) {
    // The node's hint for a rejected token is to log in again, which the user is doing.
    const advice = task.problem.code === "provider.unauthorized" ? "copy it again" : task.problem.hint;
    throw new ApiError({ ...task.problem, hint: ["the token was not kept", advice].filter(Boolean).join("; ") });
  }
  if (task.state !== "done") throw localError("timeout", `the check of the token took more than ${CHECK_S_MAX} s`);
  return task;
}

/** Name a task, such as "Add node box at Render". */
export function taskTitle({ action, name, provider }: TaskRequest, title = provider): string {
  return {
    "add-node": `Add ${name ? `node ${name}` : "a node"} at ${title}`,
    "remove-node": `Remove ${name}`,
    "refresh-node": `Refresh ${name}`,
    "check-login": `Check the ${title} login`,
    rotate: `Rotate the ${title} login`,
    logout: `Remove the ${title} login`,
    allow: `Add a keeper of the ${title} login`,
    "remove-site": `Delete ${name} at ${title}`,
  }[action];
}

/** Build the CLI command that does the same as a task. */
export function taskCommand(request: TaskRequest): string {
  const { name, provider } = request;
  switch (request.action) {
    case "add-node": {
      const flags = (["provider", "name", "image", "repo", "ref", "region", "plan", "zone"] as const).flatMap((flag) =>
        request[flag] ? [`--${flag}`, request[flag]] : [],
      );
      const labels = (request.labels ?? []).flatMap((label) => ["--label", label]);
      return command(
        "nodes",
        "add",
        ...flags,
        ...labels,
        request.keeper && "--keeper",
        !!request.accept_cost && "--yes",
      );
    }
    case "remove-node":
      return command("nodes", "remove", name);
    case "refresh-node":
      return command("nodes", "refresh", name);
    case "check-login":
      return command("auth", "status", "--provider", provider);
    case "rotate":
      return command("vault", "rotate", provider);
    case "logout":
      return command("auth", "logout", "--provider", provider);
    case "allow":
      return command("vault", "allow", provider);
    case "remove-site":
      return command("apps", "remove", name, "--provider", provider);
  }
}
