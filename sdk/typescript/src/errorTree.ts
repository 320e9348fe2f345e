/** The specific errors, and the choice of one for a problem object. Source: docs/reference/errors.md. */

import { type Explanation, FreecloudError, localProblem } from "./errors.js";
import type { DeployLine } from "./schema.js";

/** The input is invalid. */
export class UsageError extends FreecloudError {
  override name = "UsageError";
}

export class MissingError extends FreecloudError {
  override name = "MissingError";
}

export class ConflictError extends FreecloudError {
  override name = "ConflictError";
}

export class LimitError extends FreecloudError {
  override name = "LimitError";
}

export class RefusedError extends FreecloudError {
  override name = "RefusedError";
}

/** The token is malformed, unknown, revoked or expired. A node that it does not pin causes PinError instead. */
export class TokenError extends RefusedError {
  override name = "TokenError";
}

/** A node's certificate is neither pinned by the token nor proved with it. The token was not sent. */
export class PinError extends RefusedError {
  override name = "PinError";
}

/** A temporary failure. */
export class UnavailableError extends FreecloudError {
  override name = "UnavailableError";
}

/** No address responded. Nothing was changed. */
export class UnreachableError extends UnavailableError {
  override name = "UnreachableError";
}

/** A write may or may not have taken effect. It was not repeated. */
export class OutcomeUnknownError extends FreecloudError {
  override name = "OutcomeUnknownError";
}

/** A response ended early, so what was read of it is incomplete. */
export class StreamCutError extends FreecloudError {
  override name = "StreamCutError";
}

export class SqlError extends FreecloudError {
  override name = "SqlError";

  get sqlstate(): string {
    return this.code.slice("sql.".length);
  }
}

/** The operation was attempted and failed. */
export class FailedError extends FreecloudError {
  override name = "FailedError";
}

/** The response is not one of the API's. */
export class ProtocolError extends FailedError {
  override name = "ProtocolError";
}

/** A release did not become healthy. The message is the cause. */
export class DeployError extends FailedError {
  override name = "DeployError";
  /** The last lines that the build or the replicas wrote. */
  readonly log: string[];

  constructor(readonly result: DeployLine) {
    super(localProblem("deploy.failed", result.text, { detail: result.log.join("\n") }));
    this.log = result.log;
  }
}

const UNKNOWN_OUTCOMES = ["outcome-unknown", "sql.57P01", "sql.08006", "sql.08007"];
const BY_KIND: Record<string, typeof FreecloudError> = {
  usage: UsageError,
  missing: MissingError,
  refused: RefusedError,
  unavailable: UnavailableError,
  conflict: ConflictError,
  exhausted: LimitError,
};

/** Give a plain FreecloudError the class that its code or kind calls for. Anything else is returned as it is. */
export function specific(error: unknown): unknown {
  if (!(error instanceof FreecloudError) || error.constructor !== FreecloudError) return error;
  const { problem, code } = error;
  if (UNKNOWN_OUTCOMES.includes(code)) return new OutcomeUnknownError(problem);
  if (problem.status === 401) return new TokenError(problem);
  if (code.startsWith("ingress.")) return unreachable("this address serves apps, not the API");
  if (code.startsWith("sql.") && problem.kind !== "unavailable") return new SqlError(problem);
  // The modules that the dashboard shares have two codes of their own.
  if (code === "source") return new UsageError({ ...problem, code: "usage" });
  if (code === "http" || code === "protocol") return new ProtocolError({ ...problem, code: "protocol" });
  const Kind = BY_KIND[problem.kind ?? ""] ?? FailedError;
  return new Kind(problem);
}

export function usage(title: string, more?: Explanation): UsageError {
  return new UsageError(localProblem("usage", title, more));
}

export function unreachable(title: string, more?: Explanation, cause?: unknown): UnreachableError {
  return new UnreachableError(localProblem("unreachable", title, more), { cause });
}

export function streamCut(title: string, cause?: unknown): StreamCutError {
  return new StreamCutError(localProblem("stream.cut", title, { detail: cause ? reasonOf(cause) : "" }), { cause });
}

export function outcomeUnknown(title: string, cause?: unknown): OutcomeUnknownError {
  const more = { detail: cause ? reasonOf(cause) : "", hint: "check whether it took effect before you repeat it" };
  return new OutcomeUnknownError(localProblem("outcome-unknown", title, more), { cause });
}

export function reasonOf(error: unknown): string {
  if (error instanceof FreecloudError && error.detail) return `${error.message}: ${error.detail}`;
  if (error instanceof AggregateError) return error.errors.map(reasonOf).join(", ");
  return error instanceof Error ? error.message : String(error);
}
