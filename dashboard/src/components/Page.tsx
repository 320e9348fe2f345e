import { ChevronRight } from "lucide-react";
import { type ReactNode, useEffect } from "react";
import { Link, useLocation } from "wouter";

import { cn } from "@/lib/cn";

interface PageProps {
  title: string;
  /** The list that this screen belongs to. */
  parent?: { label: string; href: string };
  /** Shown beside the title, such as a status badge. */
  badge?: ReactNode;
  description?: ReactNode;
  actions?: ReactNode;
  children: ReactNode;
}

/** The frame of a screen: its heading, its actions and a column of cards. */
export function Page({ title, parent, badge, description, actions, children }: PageProps) {
  useEffect(() => {
    document.title = `${title} · freecloud`;
  }, [title]);
  return (
    <div className="flex flex-col gap-4">
      <div className="mb-1 flex flex-wrap items-start justify-between gap-x-6 gap-y-3">
        <div className="min-w-0">
          <div className="flex min-h-9 flex-wrap items-center gap-x-2 gap-y-1 text-xl tracking-tight">
            {parent && (
              <span className="flex items-center gap-1 text-muted-foreground">
                <Link href={parent.href} className="rounded-xs hover:text-foreground">
                  {parent.label}
                </Link>
                <ChevronRight className="size-4" aria-hidden />
              </span>
            )}
            <h1 className="font-semibold wrap-anywhere">{title}</h1>
            {badge && <span className="flex flex-wrap gap-1.5 tracking-normal">{badge}</span>}
          </div>
          {description && <div className="wrap-anywhere text-muted-foreground">{description}</div>}
        </div>
        {actions && <div className="flex flex-wrap items-center gap-2">{actions}</div>}
      </div>
      {children}
    </div>
  );
}

/** Tabs that are routes, so that each has a link and the back button works. They wrap, so a phone hides none. */
export function TabLinks({ label, tabs }: { label: string; tabs: { label: ReactNode; href: string }[] }) {
  const [location] = useLocation();
  return (
    <nav aria-label={label} className="flex flex-wrap gap-x-1 shadow-[inset_0_-1px_var(--color-border)]">
      {tabs.map(({ label, href }) => (
        <Link
          key={href}
          href={href}
          aria-current={location === href ? "page" : undefined}
          className={cn(
            "border-b-2 px-2.5 py-2 font-medium whitespace-nowrap -outline-offset-2 sm:px-3",
            location === href ? "border-accent" : "border-transparent text-muted-foreground hover:text-foreground",
          )}
        >
          {label}
        </Link>
      ))}
    </nav>
  );
}

/** A list of names and values. */
export function Facts({ items }: { items: [name: string, value: ReactNode][] }) {
  return (
    <dl className="grid grid-cols-[auto_minmax(0,1fr)] gap-x-6 gap-y-2">
      {items.map(([name, value]) => (
        <div key={name} className="contents">
          <dt className="text-muted-foreground">{name}</dt>
          <dd className="wrap-anywhere">{value ?? "–"}</dd>
        </div>
      ))}
    </dl>
  );
}
