import { useEffect } from "react";
import { Toaster } from "sonner";
import { Router } from "wouter";

import { Loading } from "@/components/states";
import { preloadScreens } from "@/lib/onDemand";
import { startConnection, stopConnection } from "@/live/connection";
import { Routes } from "@/routes";
import { useSession } from "@/session/session";
import { SignInScreen } from "@/session/SignInScreen";
import { useFragmentLocation } from "@/shell/route";
import { Shell } from "@/shell/Shell";
import { useTheme } from "@/shell/theme";

/** A page that stays open this long may meet a failover. A short visit downloads only the screens that it shows. */
const PRELOAD_AFTER_MS = 30_000;

const TOAST_STYLE = {
  background: "var(--color-card)",
  color: "var(--color-foreground)",
  borderColor: "var(--color-input)",
};

export function App() {
  const phase = useSession((session) => session.phase);
  const tokenId = useSession((session) => session.tokenId);
  const theme = useTheme((state) => state.theme);
  return (
    <Router hook={useFragmentLocation} hrefs={(href) => `#${href}`}>
      {phase === "starting" && <Loading />}
      {phase === "signed-out" && <SignInScreen />}
      {phase === "signed-in" && <Dashboard key={tokenId} />}
      <Toaster theme={theme} toastOptions={{ style: TOAST_STYLE, className: "font-sans" }} />
    </Router>
  );
}

function Dashboard() {
  useEffect(() => {
    startConnection();
    const preload = setTimeout(() => void preloadScreens(), PRELOAD_AFTER_MS);
    return () => {
      clearTimeout(preload);
      stopConnection();
    };
  }, []);
  return (
    <Shell>
      <Routes />
    </Shell>
  );
}
