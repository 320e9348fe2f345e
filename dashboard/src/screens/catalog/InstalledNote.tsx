import { Alert } from "@/components/ui/alert";
import { ProjectLink } from "@/screens/apps/parts";
import { useInstallation } from "@/screens/catalog/data";
import type { App } from "@sdk/schema";

/** Lead from the main app of an installation to its sign-in facts; nothing for other apps. */
export function InstalledNote({ app }: { app: App }) {
  // The header links to the project in any case, and that screen reports a failure to load.
  const { data } = useInstallation(app.installation === app.name ? app.name : undefined, app.release);
  if (!data) return null;
  const link = (
    <ProjectLink name={app.name} className="underline">
      {data.update ? "See how to sign in, and update" : "See how to sign in"}
    </ProjectLink>
  );
  return (
    <Alert tone="accent" action={link}>
      This app is {data.title} {data.version}.{data.update && " An update is available."}
    </Alert>
  );
}
