import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { useLive } from "@/live/topics";
import type { HostingProvider } from "@sdk/schema";

export function useProviders() {
  return useQuery("providers", async (signal) => (await call(api.GET("/v1/providers", { signal }))).providers);
}

export function useProvider(name: string): HostingProvider | undefined {
  return useProviders().data?.find((provider) => provider.name === name);
}

/** Return the connected node's copy of the vault, which is available without a quorum. */
export function useVault() {
  return useLive("vault", { stale: "true" });
}

/** Return the services that `nodes add` created, or began to create, at providers. */
export function useServices() {
  return useLive("services");
}
