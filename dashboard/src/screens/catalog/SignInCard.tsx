import { Eye, EyeOff } from "lucide-react";
import { type ReactNode, useState } from "react";

import { api, call } from "@/api/client";
import { useAction } from "@/api/hooks";
import { ActionButton } from "@/components/actions";
import { Command, CopyBox } from "@/components/Command";
import { Facts } from "@/components/Page";
import { ProblemAlert } from "@/components/states";
import { Code, Sentence } from "@/components/text";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { command } from "@/lib/command";
import { AppLink, useAppUrls } from "@/screens/apps/parts";
import { useScope } from "@/session/session";
import type { Installation } from "@sdk/schema";

/** The way in to an installed program, and what the loss of its node would cost. */
export function SignInCard({ installation }: { installation: Installation }) {
  const { name, title, urls, url_note: urlNote, sign_in: signIn, node_loss: nodeLoss } = installation;
  const [url] = useAppUrls(signInUrls(urls, signIn.url));
  const isAdmin = useScope("admin");
  const facts: [string, ReactNode][] = [
    ["Address", url ? <AppLink url={url} /> : urlNote ? "None yet" : "None. Only other apps can connect to it."],
    ["User name", signIn.user && <Code>{signIn.user}</Code>],
    // The key drops a shown password when the sign-in loses its scope.
    ["Password", signIn.has_password && <Password key={String(isAdmin)} name={name} />],
  ];
  return (
    <div className="grid grid-cols-1 gap-4 lg:grid-cols-[3fr_2fr]">
      <Card>
        <CardHeader title={`Sign in to ${title}`} />
        <CardContent className="flex flex-col gap-3">
          <Facts items={facts.filter(([, value]) => Boolean(value))} />
          {urlNote && (
            <p className="wrap-anywhere">
              <Sentence text={urlNote} />
            </p>
          )}
          {signIn.note && (
            <p className="wrap-anywhere">
              <Sentence text={signIn.note} />
            </p>
          )}
          {signIn.has_password && <Command text={command("catalog", "password", name)} />}
        </CardContent>
      </Card>
      {nodeLoss.length > 0 && (
        <Card>
          <CardHeader title="If its node is lost" />
          <CardContent>
            <ul aria-label="If its node is lost" className="list-disc space-y-1 pl-5 wrap-anywhere">
              {nodeLoss.map((text) => (
                <li key={text}>
                  <Sentence text={text} />
                </li>
              ))}
            </ul>
          </CardContent>
        </Card>
      )}
    </div>
  );
}

/** Return the sign-in page under each of the app's URLs, because the browser may not reach the preferred one. */
export function signInUrls(urls: string[], page: string | null): string[] {
  if (page === null) return [];
  const bases = urls.map((url) => url.replace(/\/$/, ""));
  const base = bases.find((each) => page === each || page.startsWith(`${each}/`));
  if (base === undefined) return [page];
  return [page, ...bases.filter((each) => each !== base).map((each) => each + page.slice(base.length))];
}

/** The password is requested only on a click, and forgotten when it is hidden. */
function Password({ name }: { name: string }) {
  const [password, setPassword] = useState<string>();
  const show = useAction(async () => {
    setPassword((await call(api.GET("/v1/installations/{name}/password", { params: { path: { name } } }))).password);
  });
  const isShown = password !== undefined;
  return (
    <div className="flex flex-col items-start gap-2">
      <ActionButton
        scope="admin"
        needsQuorum={false}
        variant="outline"
        size="sm"
        busy={show.busy}
        onClick={() => (isShown ? setPassword(undefined) : void show.run())}
      >
        {isShown ? <EyeOff aria-hidden /> : <Eye aria-hidden />}
        {isShown ? "Hide password" : "Show password"}
      </ActionButton>
      {isShown && (
        <>
          <CopyBox text={password} name="password" className="max-w-full" />
          <p className="text-[13px] text-muted-foreground">
            A password that you set in the program does not show here.
          </p>
        </>
      )}
      <ProblemAlert error={show.error} />
    </div>
  );
}
