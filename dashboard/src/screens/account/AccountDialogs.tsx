import { useState } from "react";

import { api, call } from "@/api/client";
import { ActionDialog } from "@/components/actions";
import { CopyBox } from "@/components/Command";
import { QrCode } from "@/screens/account/QrCode";
import { CodeField, NewPasswordFields, PasswordField } from "@/session/PasswordForms";
import type { TotpKey } from "@sdk/schema";

interface Props {
  onClose: () => void;
}

export function ChangePasswordDialog({ onClose }: Props) {
  const [current, setCurrent] = useState("");
  const [password, setPassword] = useState("");
  const [repeated, setRepeated] = useState("");
  const perform = async () => {
    await call(api.POST("/v1/account/password", { body: { password: current, new_password: password } }));
    return "Changed your password";
  };
  return (
    <ActionDialog
      title="Change your password"
      description="Your other sessions and browsers are signed out. Your API tokens keep working."
      submitLabel="Change password"
      canSubmit={password !== "" && password === repeated}
      perform={perform}
      onClose={onClose}
    >
      <PasswordField label="Current password" value={current} onChange={setCurrent} />
      <NewPasswordFields {...{ password, setPassword, repeated, setRepeated }} />
    </ActionDialog>
  );
}

export function EnableCodesDialog({ totp, onClose }: Props & { totp: TotpKey }) {
  const [password, setPassword] = useState("");
  const [code, setCode] = useState("");
  const perform = async () => {
    await call(api.POST("/v1/account/totp", { body: { password, key: totp.key, code } }));
    return "Signing in now needs a code";
  };
  return (
    <ActionDialog
      title="Set up an authenticator app"
      description="Scan the QR code with the app, or type in the key. Then enter the code that the app shows."
      submitLabel="Turn on"
      perform={perform}
      onClose={onClose}
    >
      <QrCode text={totp.uri} />
      <CopyBox text={totp.key} name="key" />
      <a href={totp.uri} className="link underline">
        Open in an authenticator app on this device
      </a>
      <CodeField value={code} onChange={setCode} />
      <PasswordField label="Current password" value={password} onChange={setPassword} />
    </ActionDialog>
  );
}

export function DisableCodesDialog({ onClose }: Props) {
  const [password, setPassword] = useState("");
  const perform = async () => {
    await call(api.POST("/v1/account/totp/remove", { body: { password } }));
    return "Signing in no longer needs a code";
  };
  return (
    <ActionDialog
      title="Stop asking for codes?"
      description="Your password alone will sign you in."
      submitLabel="Turn off"
      destructive
      perform={perform}
      onClose={onClose}
    >
      <PasswordField label="Current password" value={password} onChange={setPassword} />
    </ActionDialog>
  );
}
