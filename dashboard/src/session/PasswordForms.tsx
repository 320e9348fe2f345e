/** The forms with which a user signs in, and chooses the first password. */

import { type SubmitEvent, useState } from "react";

import { ApiError } from "@/api/errors";
import { useAction } from "@/api/hooks";
import { ProblemAlert } from "@/components/states";
import { Button } from "@/components/ui/button";
import { Field, Input } from "@/components/ui/input";
import { choosePassword } from "@/session/requests";
import { closeWelcome, signInWithPassword } from "@/session/session";

const PASSWORD_MIN = 12;

export function PasswordForm() {
  const [name, setName] = useState("");
  const [password, setPassword] = useState("");
  const [code, setCode] = useState<string>();
  const signIn = useAction(async () => {
    try {
      await signInWithPassword({ name, password, code });
    } catch (error) {
      if (!(error instanceof ApiError && error.problem.code === "auth.code-needed" && code === undefined)) throw error;
      setCode("");
    }
  });
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    void signIn.run();
  };
  return (
    <form onSubmit={submit} className="grid gap-3">
      <Field label="User name">
        <Input required autoComplete="username" value={name} onChange={(event) => setName(event.target.value)} />
      </Field>
      <PasswordField label="Password" value={password} onChange={setPassword} />
      {code !== undefined && <CodeField focus value={code} onChange={setCode} />}
      <ProblemAlert error={signIn.error} />
      <Button type="submit" busy={signIn.busy}>
        Sign in
      </Button>
    </form>
  );
}

/** `link` is the code of a link from `freecloud users add` or `reset`. It starts with the user's name. */
export function WelcomeForm({ link }: { link: string }) {
  const name = link.split(":")[0] ?? "";
  const [password, setPassword] = useState("");
  const [repeated, setRepeated] = useState("");
  const save = useAction(async () => {
    await choosePassword(link, password);
    await closeWelcome({ name, password });
  });
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    if (password === repeated) void save.run();
  };
  return (
    <form onSubmit={submit} className="grid gap-3">
      <Field label="User name">
        <Input readOnly autoComplete="username" value={name} />
      </Field>
      <NewPasswordFields {...{ password, setPassword, repeated, setRepeated }} />
      <ProblemAlert error={save.error} />
      <Button type="submit" busy={save.busy}>
        Save and sign in
      </Button>
      <Button variant="outline" disabled={save.busy} onClick={() => void closeWelcome()}>
        Cancel
      </Button>
    </form>
  );
}

interface FieldProps {
  value: string;
  onChange: (value: string) => void;
}

export function PasswordField({ label, value, onChange }: FieldProps & { label: string }) {
  return (
    <Field label={label}>
      <Input
        required
        type="password"
        autoComplete="current-password"
        value={value}
        onChange={(event) => onChange(event.target.value)}
      />
    </Field>
  );
}

export function CodeField({ value, onChange, focus }: FieldProps & { focus?: boolean }) {
  return (
    <Field label="Code" hint="The six digits that your authenticator app shows. Each code works once.">
      <Input
        required
        autoFocus={focus}
        inputMode="numeric"
        autoComplete="one-time-code"
        value={value}
        onChange={(event) => onChange(event.target.value)}
      />
    </Field>
  );
}

interface NewPasswordProps {
  password: string;
  setPassword: (value: string) => void;
  repeated: string;
  setRepeated: (value: string) => void;
}

export function NewPasswordFields({ password, setPassword, repeated, setRepeated }: NewPasswordProps) {
  const shared = { required: true, type: "password", autoComplete: "new-password" };
  return (
    <>
      <Field label="New password" hint={`At least ${PASSWORD_MIN} characters.`}>
        <Input {...shared} minLength={PASSWORD_MIN} value={password} onChange={(e) => setPassword(e.target.value)} />
      </Field>
      <Field label="Repeat it" error={repeated && repeated !== password && "The two passwords differ."}>
        <Input {...shared} value={repeated} onChange={(event) => setRepeated(event.target.value)} />
      </Field>
    </>
  );
}
