/** The names under which people see an app's state. `cli/app_states.py` must give the same ones. */

import type { Tone } from "@/components/ui/badge";
import type { AppSummary } from "@sdk/schema";

const TONES = {
  Running: "success",
  Deploying: "accent",
  Degraded: "warning",
  Down: "danger",
  Failed: "danger",
  Idle: "accent",
  Asleep: "accent",
  Stopped: "neutral",
} satisfies Record<string, Tone>;

export function appState(app: AppSummary): { label: string; tone: Tone } {
  const label = nameOf(app);
  return { label, tone: TONES[label] };
}

function nameOf({ state, healthy, asleep, replicas, idle, stopped }: AppSummary): keyof typeof TONES {
  if (stopped) return "Stopped";
  if (state === "failed") return "Failed";
  if (state === "rolling") return "Deploying";
  if (idle) return "Idle";
  if (replicas === 0) return "Stopped";
  if (healthy + asleep >= replicas) return healthy > 0 ? "Running" : "Asleep";
  return healthy + asleep > 0 ? "Degraded" : "Down";
}
