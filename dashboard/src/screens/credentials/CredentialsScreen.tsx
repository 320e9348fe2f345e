import { Redirect, useParams } from "wouter";

import { Page, TabLinks } from "@/components/Page";
import { SecretsCard } from "@/screens/credentials/SecretsCard";
import { ApiTokensCard, SignInsCard } from "@/screens/credentials/TokenCards";
import { UsersCard } from "@/screens/credentials/UsersCard";
import { ProvidersTab } from "@/screens/providers/ProvidersTab";

const TABS = [
  { label: "API tokens", href: "/credentials", Content: ApiTokensCard },
  { label: "Users", href: "/credentials/users", Content: UsersCard },
  { label: "Browser sign-ins", href: "/credentials/browsers", Content: SignInsCard },
  { label: "Secrets", href: "/credentials/secrets", Content: SecretsCard },
  { label: "Providers", href: "/credentials/providers", Content: ProvidersTab },
];

export function CredentialsScreen() {
  const { tab } = useParams<{ tab?: string }>();
  const Content = TABS.find((each) => each.href === (tab ? `/credentials/${tab}` : "/credentials"))?.Content;
  if (!Content) return <Redirect to="/credentials" replace />;
  return (
    <Page
      title="Credentials"
      description="Who can use this mesh's API, the secrets that its apps get, and its logins at providers."
    >
      <TabLinks label="Credentials" tabs={TABS} />
      <Content />
    </Page>
  );
}
