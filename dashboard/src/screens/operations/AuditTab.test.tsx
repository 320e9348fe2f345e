import { cleanup, render, screen } from "@testing-library/react";
import { afterEach, expect, it } from "vitest";

import { AuditList } from "@/screens/operations/AuditTab";
import type { AuditEntry } from "@sdk/schema";

afterEach(cleanup);

it("shows who did what, with names as text", () => {
  const entry: AuditEntry = {
    id: "1",
    at: "2027-01-04T09:30:12Z",
    node: "n1",
    who: "token '<img src=x>'",
    user: null,
    token_id: "0a1b2c3d",
    address: "192.0.2.1",
    kind: "data",
    action: "POST /v1/db/query",
    summary: "Run SQL",
    target: "<b>shop</b>",
    details: { statement: "INSERT" },
    outcome: "failed",
    code: "sql.23505",
    count: 1200,
  };
  render(<AuditList entries={[entry]} warnings={["n2 is not recorded"]} />);
  const row = screen.getByRole("listitem");
  expect(row.textContent).toContain("Run SQL: <b>shop</b>, 1,200 timesfailed (sql.23505)statement: INSERT");
  expect(row.textContent).toContain("token '<img src=x>' (0a1b2c3d) from 192.0.2.1 at n1");
  expect(row.querySelector("img, b")).toBeNull();
  expect(screen.getByRole("status").textContent).toBe("n2 is not recorded");
});
