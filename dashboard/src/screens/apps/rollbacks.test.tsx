/** The responses of the node are doubles. */

import { cleanup, render, screen } from "@testing-library/react";
import { userEvent } from "@testing-library/user-event";
import { afterEach, expect, it, vi } from "vitest";

import { api } from "@/api/client";
import { localError } from "@/api/errors";
import { DetachQuestion, withConsent } from "@/components/DetachQuestion";
import { RollbackDialog } from "@/screens/apps/RollbackDialog";

afterEach(() => {
  cleanup();
  vi.restoreAllMocks();
});

async function* release(consent: { detach_data?: true }) {
  await Promise.resolve();
  const detail = "shop would no longer use the bucket old";
  if (!consent.detach_data) throw localError("app.detaches-data", "the release would leave data behind", { detail });
  yield "healthy";
}

it.each([
  ["Detach the data", "healthy"],
  ["Cancel", "the release would leave data behind"],
])("answers the question about detached data with %s", async (label, expected) => {
  render(<DetachQuestion />);
  const outcome = withConsent(release)
    .next()
    .then(
      ({ value }) => value as string,
      (error: Error) => error.message,
    );
  await screen.findByText("shop would no longer use the bucket old");
  await userEvent.click(screen.getByRole("button", { name: label }));
  expect(await outcome).toBe(expected);
});

it("names what a rollback keeps, and restores secrets only if asked", async () => {
  const data = {
    name: "shop",
    release: 1,
    changes: [],
    secrets: ["KEY"],
    warnings: ["public stays in force as false"],
  };
  const post = vi.spyOn(api, "POST").mockResolvedValue({ data, response: new Response() } as never);
  render(<RollbackDialog name="shop" to={1} onClose={() => undefined} />);
  await screen.findByText(/stays in force as false/);
  const restore = screen.getByRole<HTMLInputElement>("checkbox", { name: /Restore the earlier values of KEY/ });
  expect(restore.checked).toBe(false);
  await userEvent.click(restore);
  await userEvent.click(screen.getByRole("button", { name: "Roll back" }));
  expect(post.mock.lastCall?.[1]).toMatchObject({ body: { to: 1, restore_secrets: true } });
});
