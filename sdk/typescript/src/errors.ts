/** The root of the error tree. The specific errors are in errorTree.ts, which the dashboard does not load. */

import type { Problem } from "./schema.js";

/** A failed call. The problem object has a stable code, names the cause, and often has a hint. */
export class FreecloudError extends Error {
  override name = "FreecloudError";

  constructor(
    readonly problem: Problem,
    options?: ErrorOptions,
  ) {
    super(problem.title, options);
  }

  get code(): string {
    return this.problem.code;
  }

  /** The HTTP status, or 0 if the client detected the failure. */
  get status(): number {
    return this.problem.status;
  }

  get detail(): string | undefined {
    return this.problem.detail;
  }

  get hint(): string | undefined {
    return this.problem.hint;
  }
}

export type Explanation = Pick<Problem, "detail" | "hint">;

export function localProblem(code: string, title: string, more: Explanation = {}): Problem {
  return { type: "about:blank", status: 0, code, title, ...more };
}

/** Create an error for a failure that the client detects itself. */
export function localError(code: string, title: string, more?: Explanation): FreecloudError {
  return new FreecloudError(localProblem(code, title, more));
}

export function isProblem(value: unknown): value is Problem {
  return typeof value === "object" && value !== null && "code" in value && "title" in value;
}

/** Build the error for an unsuccessful response from its status and body. */
export function errorOfResponse(status: number, body: string): FreecloudError {
  const fallback = { ...localProblem("http", `the node responded with status ${status}`), status };
  try {
    const parsed: unknown = JSON.parse(body);
    return new FreecloudError(isProblem(parsed) ? parsed : fallback);
  } catch {
    return new FreecloudError({ ...fallback, detail: "its response is not JSON; a proxy may have sent it" });
  }
}
