import { cleanup, render } from "@testing-library/react";
import { afterEach, expect, it } from "vitest";

import { LossCard } from "@/screens/nodes/NodeLoss";

afterEach(cleanup);

it("names the apps for each effect that the loss of a node has", () => {
  const loss = { node: "n1", fail_over: ["gitea", "notes"], need_recovery: [], lose_writes: ["media"] };
  const text = render(<LossCard loss={loss} />).container.textContent;
  expect(text).toContain("Fail overgitea, notes, with every synced write");
  expect(text).toContain("Stopmedia, and may lose recent writes");
  expect(text).not.toContain("recovery");
});
