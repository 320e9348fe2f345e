import {
  Activity,
  Boxes,
  Check,
  Database,
  FolderOpen,
  KeyRound,
  LayoutDashboard,
  LogOut,
  ScrollText,
  Server,
  Settings2,
  Store,
  UserRound,
  Wrench,
} from "lucide-react";
import { toast } from "sonner";
import { Link, useLocation } from "wouter";

import { asApiError } from "@/api/errors";
import { Button } from "@/components/ui/button";
import { DropdownMenu, DropdownMenuItem, DropdownMenuSeparator } from "@/components/ui/dropdown-menu";
import { cn } from "@/lib/cn";
import { useConnection } from "@/live/connection";
import { signOut, useSession } from "@/session/session";
import { chooseTheme, type ThemeChoice, useTheme } from "@/shell/theme";

const SECTIONS = [
  { label: "Overview", href: "/", icon: LayoutDashboard },
  { label: "Nodes", href: "/nodes", icon: Server },
  { label: "Apps", href: "/apps", icon: Boxes },
  { label: "Catalog", href: "/catalog", icon: Store },
  { label: "Logs", href: "/logs", icon: ScrollText },
  { label: "Files", href: "/files", icon: FolderOpen },
  { label: "SQL", href: "/sql", icon: Database },
  { label: "Operations", href: "/operations", icon: Wrench },
  { label: "Credentials", href: "/credentials", icon: KeyRound },
  { label: "Events", href: "/events", icon: Activity },
];

const THEMES: [ThemeChoice, string][] = [
  ["system", "System theme"],
  ["light", "Light theme"],
  ["dark", "Dark theme"],
];

export function Navigation({ onNavigate }: { onNavigate?: () => void }) {
  const [location] = useLocation();
  const section = /^\/(deploy|projects)/.test(location) ? "/apps" : `/${location.split("/")[1] ?? ""}`;
  return (
    <nav aria-label="Main" className="grid gap-0.5">
      {SECTIONS.map(({ label, href, icon: Icon }) => (
        <Link
          key={href}
          href={href}
          onClick={onNavigate}
          aria-current={href === section ? "page" : undefined}
          className={cn(
            "flex h-10 items-center gap-2.5 rounded-md px-2.5 font-medium lg:h-9",
            href === section
              ? "bg-accent-soft text-accent"
              : "text-muted-foreground hover:bg-muted hover:text-foreground",
          )}
        >
          <Icon className="size-4" aria-hidden />
          {label}
        </Link>
      ))}
    </nav>
  );
}

export function ConnectionStatus() {
  const phase = useConnection((connection) => connection.phase);
  const node = useConnection((connection) => connection.node);
  const color = { live: "bg-success", connecting: "bg-warning", lost: "bg-danger" }[phase];
  return (
    <span className="flex min-w-0 items-center gap-2 text-[13px] text-muted-foreground">
      <span className={cn("size-2 shrink-0 rounded-full", color)} />
      <span className="truncate">{{ live: `Live via ${node}`, connecting: "Connecting", lost: "Offline" }[phase]}</span>
    </span>
  );
}

export function SessionMenu() {
  const name = useSession((session) => session.name);
  const scopes = useSession((session) => session.scopes);
  const user = useSession((session) => session.user);
  const [, navigate] = useLocation();
  const choice = useTheme((theme) => theme.choice);
  const leave = () => signOut().catch((error: unknown) => toast.error(asApiError(error).message, { duration: 20_000 }));
  return (
    <DropdownMenu
      trigger={
        <Button variant="ghost" size="icon" aria-label="Theme and sign-in">
          <Settings2 />
        </Button>
      }
    >
      {THEMES.map(([value, label]) => (
        <DropdownMenuItem
          key={value}
          role="menuitemradio"
          aria-checked={value === choice}
          onSelect={() => chooseTheme(value)}
        >
          <Check className={cn(value !== choice && "invisible")} aria-hidden />
          {label}
        </DropdownMenuItem>
      ))}
      <DropdownMenuSeparator />
      {user && (
        <DropdownMenuItem onSelect={() => navigate("/account")}>
          <UserRound aria-hidden />
          Your account
        </DropdownMenuItem>
      )}
      <DropdownMenuItem onSelect={() => void leave()} className="items-start py-1.5">
        <LogOut className="mt-0.5" aria-hidden />
        <span>
          Sign out
          <span className="block max-w-56 truncate text-xs text-muted-foreground">
            {user ?? name} · {scopes.join(", ")}
          </span>
        </span>
      </DropdownMenuItem>
    </DropdownMenu>
  );
}
