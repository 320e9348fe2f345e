/** The wizard's requests to the node. */

import { api, call, lines, upload } from "@/api/client";
import { ApiError } from "@/api/errors";
import { withConsent } from "@/components/DetachQuestion";
import type { App, Bundle, DeployLine, FolderUpload, LogLine, paths, ProjectLine } from "@sdk/schema";
import type { DetectRequest } from "@sdk/source/detect";
import type { Claim } from "@sdk/source/identity";

export type ProjectRequest = paths["/v1/projects"]["post"]["requestBody"]["content"]["application/json"];

/** What a plan gets to see of the source. */
interface ShownSource {
  listing: string;
  texts: Record<string, string>;
  secrets: Record<string, string>;
}

type DeployFields = Claim & { pull?: boolean };

export const node = {
  detect: (body: DetectRequest) => call(api.POST("/v1/apps/detect", { body })),
  check: (manifest: string, claim?: Claim) => call(api.POST("/v1/apps/check", { body: { manifest, ...claim } })),
  plan(manifest: string, unedited?: string, source?: ShownSource) {
    // The OpenAPI document does not give the type of the objects' values.
    const shown = source as { listing: string; texts: Record<string, never>; secrets: Record<string, never> };
    return call(api.POST("/v1/apps/plan", { body: { manifest, unedited_manifest: unedited, ...shown } }));
  },
  secrets: () => call(api.GET("/v1/secrets")),

  async findApp(name: string): Promise<App | undefined> {
    try {
      return await call(api.GET("/v1/apps/{name}", { params: { path: { name } } }));
    } catch (error) {
      if (error instanceof ApiError && error.problem.status === 404) return undefined;
      throw error;
    }
  },

  setSecret: (name: string, value: string) =>
    call(api.PUT("/v1/secrets/{name}", { params: { path: { name } }, body: { value } })),

  setAppSecrets(name: string, values: Record<string, string>, manifest: string, options: { dryRun: boolean }) {
    const body = { values: values as Record<string, never>, manifest, dry_run: options.dryRun };
    return call(api.POST("/v1/apps/{name}/secrets", { params: { path: { name } }, body }));
  },

  upload: (archive: Blob, onProgress: (bytes: number) => void, signal: AbortSignal) =>
    upload<Bundle>("POST", "/v1/bundles", archive, { onProgress, signal }),

  deploy(manifest: string, bundle: string | undefined, signal: AbortSignal, unedited?: string, more?: DeployFields) {
    const body = { manifest, bundle, unedited_manifest: unedited, ...more };
    return withConsent((consent) =>
      lines<DeployLine>(api.POST("/v1/apps", { body: { ...body, ...consent }, parseAs: "stream", signal })),
    );
  },

  planProject: (body: ProjectRequest) => call(api.POST("/v1/projects/plan", { body })),

  uploadFolder: async (archive: Blob, onProgress: (bytes: number) => void, signal: AbortSignal) =>
    (await upload<FolderUpload>("POST", "/v1/projects/uploads", archive, { onProgress, signal })).upload,

  deployProject: (body: ProjectRequest, signal: AbortSignal) =>
    withConsent((consent) =>
      lines<ProjectLine>(api.POST("/v1/projects", { body: { ...body, ...consent }, parseAs: "stream", signal })),
    ),

  logs: (name: string, count: number) =>
    lines<LogLine>(
      api.GET("/v1/apps/{name}/logs", { params: { path: { name }, query: { lines: count } }, parseAs: "stream" }),
    ),
};
