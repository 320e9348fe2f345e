import { act, render } from "@testing-library/react";
import { expect, test, vi } from "vitest";

import { navigate, useFragmentLocation, useRouteQuery } from "@/shell/route";

test("a screen that is left with the Back button never sees the next route's query", () => {
  const seen: (string | null)[] = [];
  function Logs() {
    seen.push(useRouteQuery().get("app"));
    return null;
  }
  function Screens() {
    return useFragmentLocation()[0] === "/logs" ? <Logs /> : <p>Events</p>;
  }
  navigate("/logs?app=web");
  const added = vi.spyOn(globalThis, "addEventListener");
  const { container } = render(<Screens />);

  // A browser lets React render after each listener of its own event, which dispatchEvent does not.
  history.replaceState(null, "", "#/events");
  for (const [type, listener] of added.mock.calls) {
    if (type === "hashchange") act(() => (listener as EventListener)(new Event(type)));
  }

  expect(container.textContent).toBe("Events");
  expect(seen).toEqual(["web"]);
});
