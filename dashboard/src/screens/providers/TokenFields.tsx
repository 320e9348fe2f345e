import { useState } from "react";

import { ExternalLink } from "@/components/text";
import { Checkbox, Field, Input } from "@/components/ui/input";
import type { NewToken } from "@/vault/client";
import { cleanToken } from "@/vault/token";
import type { HostingProvider } from "@sdk/schema";

const EMPTY = { text: "", workspace: "", rotate: true };

/** Hold what the user types to connect a provider. `value` is undefined until it is valid. */
export function useNewToken(provider: string, rotate = true) {
  const [state, setState] = useState({ provider, ...EMPTY, rotate });
  // A token that was typed for one provider must not be sent to another.
  const typed = state.provider === provider ? state : EMPTY;
  const { token, problem } = cleanToken(provider, typed.text);
  const value: NewToken | undefined = token
    ? { provider, token, rotate: typed.rotate, workspace: typed.workspace.trim() }
    : undefined;
  const change = (changed: Partial<typeof EMPTY>) => setState({ ...typed, provider, ...changed });
  return { ...typed, value, problem: typed.text && problem, change, clear: () => change(EMPTY) };
}

interface TokenFieldsProps {
  provider: HostingProvider;
  token: ReturnType<typeof useNewToken>;
}

export function TokenFields({ provider, token }: TokenFieldsProps) {
  const { title } = provider;
  const hint = (
    <>
      Create one at <ExternalLink href={provider.token_page} className="underline" />. It can {provider.token_reach}.
    </>
  );
  return (
    <>
      {/* Browsers would offer to save the content of a password field. */}
      <Field label={`${title} API token`} hint={hint} error={token.problem}>
        <Input
          value={token.text}
          className="font-mono [-webkit-text-security:disc]"
          onChange={(event) => token.change({ text: event.target.value })}
        />
      </Field>
      <Field label="Workspace, team or organization">
        <Input
          placeholder="Optional"
          maxLength={200}
          value={token.workspace}
          onChange={(event) => token.change({ workspace: event.target.value })}
        />
      </Field>
      {provider.rotates && (
        <Checkbox
          label="Rotate it automatically"
          hint={`If ${title} allows it for this token, freecloud replaces it after 30 days and may revoke it. Turn this off if you also use it elsewhere.`}
          checked={token.rotate}
          onChange={(event) => token.change({ rotate: event.target.checked })}
        />
      )}
    </>
  );
}
