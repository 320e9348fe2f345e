import { ShieldOff } from "lucide-react";

import { Command } from "@/components/Command";
import { Empty } from "@/components/states";
import { command } from "@/lib/command";
import type { Token } from "@sdk/schema";

/** Stand in for data that this sign-in may not read. `purpose` is such as "list API tokens". */
export function MissingScope({ scope, purpose }: { scope: Token["scopes"][number]; purpose: string }) {
  return (
    <Empty
      icon={ShieldOff}
      title={`This sign-in lacks the ${scope} scope`}
      description={`It is needed to ${purpose}. To get it, sign in again with this command on a node.`}
    >
      <Command text={command("dashboard", "--scope", scope)} />
    </Empty>
  );
}
