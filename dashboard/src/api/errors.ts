import { FreecloudError, localError } from "@sdk/errors";

export { FreecloudError as ApiError, errorOfResponse, isProblem, localError } from "@sdk/errors";

/** Convert anything that was thrown into an ApiError. */
export function asApiError(error: unknown): FreecloudError {
  if (error instanceof FreecloudError) return error;
  return localError("page", error instanceof Error ? error.message : String(error));
}
