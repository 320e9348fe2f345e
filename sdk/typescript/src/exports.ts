/** The names that both entries export. */

export type { Apps, CloneOptions, ProgressOptions, RestoreOptions, RollbackOptions, SettingsOptions } from "./apps.js";
export type { Cloud } from "./cloud.js";
export type { Database, DatabaseOptions, Result, Row, RowStream } from "./database.js";
export type { DeployOptions, GitSource, ImageSource, RolloutOptions } from "./deploy.js";
export type { ConnectOptions } from "./endpoint.js";
export { FreecloudError } from "./errors.js";
export {
  ConflictError,
  DeployError,
  FailedError,
  LimitError,
  MissingError,
  OutcomeUnknownError,
  PinError,
  ProtocolError,
  RefusedError,
  SqlError,
  StreamCutError,
  TokenError,
  UnavailableError,
  UnreachableError,
  UsageError,
} from "./errorTree.js";
export { Decimal } from "./exactJson.js";
export { type CallOptions, type RequestOptions, route } from "./exchange.js";
export type { LogOptions } from "./logs.js";
export type * as api from "./schema.js";
export type { BucketOptions, Content, OpenObject, Storage, UploadOptions } from "./storage.js";
export { json } from "./values.js";
