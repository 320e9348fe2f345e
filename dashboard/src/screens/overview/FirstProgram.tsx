import { Store } from "lucide-react";
import { Link } from "wouter";

import { ProblemAlert } from "@/components/states";
import { Button } from "@/components/ui/button";
import { useCatalog } from "@/screens/catalog/data";

const ENTRIES_MAX = 16;

/** Offer the catalog's programs to a mesh without apps. */
export function FirstProgram() {
  const { data, error, reload } = useCatalog();
  return (
    <div className="border-t p-4">
      <h3 className="font-medium">Install a program</h3>
      <p className="mt-0.5 mb-3 text-muted-foreground">Each installs in one step, with its own password and data.</p>
      <ProblemAlert error={error} onRetry={reload} className="mb-3" />
      <div className="flex flex-wrap gap-2">
        <Button asChild size="sm">
          <Link href="/catalog">
            <Store aria-hidden />
            Browse the catalog
          </Link>
        </Button>
        {data?.entries.slice(0, ENTRIES_MAX).map(({ name, title, description }) => (
          <Button key={name} asChild variant="outline" size="sm">
            <Link href={`/catalog/${name}`} title={description}>
              {title}
            </Link>
          </Button>
        ))}
      </div>
    </div>
  );
}
