import type { ChangeEvent, SubmitEvent } from "react";

import { Command } from "@/components/Command";
import { Loadable } from "@/components/states";
import { Button } from "@/components/ui/button";
import { DialogFooter } from "@/components/ui/dialog";
import { Checkbox, Field, Input, Select } from "@/components/ui/input";
import { useConnection } from "@/live/connection";
import { useLive } from "@/live/topics";
import { describeSource, type HostedDraft, hostedRequest } from "@/screens/nodes/add/hosted";
import { nameProblem } from "@/screens/nodes/add/joining";
import { useProvider, useProviders, useServices, useVault } from "@/screens/providers/data";
import { TaskDialog } from "@/screens/providers/TaskDialog";
import { taskCommand, taskTitle } from "@/screens/providers/tasks";
import type { HostingProvider, TaskRequest } from "@sdk/schema";

interface FormProps {
  draft: HostedDraft;
  onChange: (draft: HostedDraft) => void;
  onSubmit: (request: TaskRequest) => void;
  onClose: () => void;
}

export function HostedForm(props: FormProps) {
  return (
    <Loadable state={useProviders()}>
      {(providers) => <Form {...props} hosts={providers.filter((provider) => provider.hosts === "nodes")} />}
    </Loadable>
  );
}

function Form({ draft, onChange, onSubmit, onClose, hosts }: FormProps & { hosts: HostingProvider[] }) {
  const nodes = useLive("nodes").data?.nodes ?? [];
  const services = useServices().data?.services ?? [];
  const provider = hosts.find((each) => each.name === draft.provider) ?? hosts[0];
  if (!provider) return null;
  const taken = [...nodes, ...services].map((each) => each.name);
  const request = hostedRequest(draft, provider, taken);
  const problem = nameProblem(draft.name, nodes);
  const canSubmit = !problem && (draft.source === "" || draft[draft.source] !== "");
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    if (canSubmit) onSubmit(request);
  };
  return (
    <form onSubmit={submit} className="flex flex-col gap-4">
      <div className="grid grid-cols-2 gap-4 sm:grid-cols-3">
        <Field label="Provider" className="max-sm:col-span-2">
          <Select
            value={provider.name}
            onChange={(event) => onChange({ ...draft, provider: event.target.value, region: "" })}
          >
            {hosts.map(({ name, title }) => (
              <option key={name} value={name}>
                {title}
              </option>
            ))}
          </Select>
        </Field>
        <Field label="Name" error={problem}>
          <Input placeholder={request.name} {...bind(draft, "name", onChange)} />
        </Field>
        <Field label="Region">
          <Input placeholder="Optional" {...bind(draft, "region", onChange)} />
        </Field>
      </div>
      <SourceFields provider={provider.name} draft={draft} onChange={onChange} />
      {provider.sleeps && <KeeperField provider={provider} draft={draft} onChange={onChange} />}
      <Command text={taskCommand(request)} />
      <DialogFooter>
        <Button variant="outline" onClick={onClose}>
          Cancel
        </Button>
        <Button type="submit" disabled={!canSubmit}>
          Continue
        </Button>
      </DialogFooter>
    </form>
  );
}

type FieldsProps = Pick<FormProps, "draft" | "onChange">;

function bind(draft: HostedDraft, key: "name" | "region" | "repo" | "ref" | "image", onChange: FormProps["onChange"]) {
  const change = (event: ChangeEvent<HTMLInputElement>) => onChange({ ...draft, [key]: event.target.value.trim() });
  return { value: draft[key], maxLength: 500, onChange: change };
}

function SourceFields({ draft, onChange, provider }: FieldsProps & { provider: string }) {
  const services = useServices().data;
  const remembered = services?.sources.map(describeSource).join(", or ");
  const found = remembered
    ? `The last one used: ${remembered}`
    : "The public repository that this node was installed from.";
  const hints = {
    "": provider === "railway" && services?.uploads ? "An upload of this node's copy of freecloud." : found,
    repo: "The provider builds its Dockerfile. Fly.io cannot, and needs an image.",
    image: "A public image that was built from freecloud's Dockerfile.",
  };
  return (
    <>
      <Field label="Source" hint={<span className="wrap-anywhere">{hints[draft.source]}</span>}>
        <Select
          value={draft.source}
          onChange={(event) => onChange({ ...draft, source: event.target.value as HostedDraft["source"] })}
        >
          <option value="">Default</option>
          <option value="repo">A public Git repository</option>
          <option value="image">A container image</option>
        </Select>
      </Field>
      {draft.source === "image" && (
        <Field label="Image">
          <Input placeholder="ghcr.io/OWNER/freecloud:TAG" {...bind(draft, "image", onChange)} />
        </Field>
      )}
      {draft.source === "repo" && (
        <div className="grid grid-cols-1 gap-4 sm:grid-cols-3">
          <Field label="Repository" className="sm:col-span-2">
            <Input placeholder="https://github.com/OWNER/freecloud" {...bind(draft, "repo", onChange)} />
          </Field>
          <Field label="Branch or commit">
            <Input placeholder="Optional" {...bind(draft, "ref", onChange)} />
          </Field>
        </div>
      )}
    </>
  );
}

function KeeperField({ provider: { name, title }, draft, onChange }: FieldsProps & { provider: HostingProvider }) {
  const node = useConnection((connection) => connection.node) ?? "this node";
  const vault = useVault().data;
  const sleeps = `${title} puts a free node to sleep while it is idle.`;
  if (vault?.entries.some((entry) => entry.name === name && entry.keepers.includes(vault.node))) {
    return (
      <p className="text-[13px] text-muted-foreground">
        {sleeps} {node} is a keeper of the {title} login, so visitors can wake it.
      </p>
    );
  }
  return (
    <Checkbox
      label={`Let visitors wake it, by making ${node} a keeper`}
      hint={`${sleeps} A keeper watches its log and reconnects it, and can read the ${title} token even while the vault is locked. Without one, visitors can wake it only if a trusted node has a public address.`}
      checked={draft.keeper}
      onChange={(event) => onChange({ ...draft, keeper: event.target.checked })}
    />
  );
}

interface AddHostedProps {
  request: TaskRequest;
  onBack?: () => void;
  onClose: () => void;
}

/** Connect the provider and unlock the vault if needed, then create the node. */
export function AddHostedDialog({ request, onBack, onClose }: AddHostedProps) {
  const title = useProvider(request.provider ?? "")?.title;
  return (
    <TaskDialog
      title={taskTitle(request, title)}
      description={`${title ?? "The provider"} can read the new node's apps and its visitors' requests. Anything that may cost money asks first.`}
      request={request}
      submitLabel="Create node"
      className="max-w-xl"
      onBack={onBack}
      onClose={onClose}
    />
  );
}
