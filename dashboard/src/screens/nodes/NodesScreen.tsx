import { Plus } from "lucide-react";
import { useState } from "react";

import { ActionButton } from "@/components/actions";
import { Page } from "@/components/Page";
import { Loadable } from "@/components/states";
import { plural } from "@/lib/format";
import { useLive } from "@/live/topics";
import { NodeDialog, type NodeRequest } from "@/screens/nodes/actions/NodeActions";
import { AddNodeDialog } from "@/screens/nodes/add/AddNodeDialog";
import { isResponding } from "@/screens/nodes/describe";
import { MeshMap } from "@/screens/nodes/map/MeshMap";
import { NodeList } from "@/screens/nodes/NodeList";
import { UnfinishedServices } from "@/screens/nodes/UnfinishedServices";
import { TaskList } from "@/screens/providers/TaskList";
import type { Node } from "@sdk/schema";

const NODE_TASKS = ["add-node", "remove-node", "refresh-node"] as const;

export function NodesScreen() {
  const state = useLive("nodes");
  const [isAdding, setAdding] = useState(false);
  const [request, setRequest] = useState<NodeRequest>();
  const nodes = state.data?.nodes;
  return (
    <Page
      title="Nodes"
      description={nodes && summary(nodes)}
      actions={
        <ActionButton scope="admin" onClick={() => setAdding(true)}>
          <Plus aria-hidden />
          Add node
        </ActionButton>
      }
    >
      <TaskList actions={NODE_TASKS} />
      <Loadable state={state} rows={6}>
        {(data) => (
          <>
            {data.nodes.length > 0 && <MeshMap nodes={data.nodes} />}
            <NodeList nodes={data.nodes} onRequest={setRequest} />
          </>
        )}
      </Loadable>
      <UnfinishedServices />
      {isAdding && <AddNodeDialog onClose={() => setAdding(false)} />}
      {request && <NodeDialog request={request} onClose={() => setRequest(undefined)} />}
    </Page>
  );
}

function summary(nodes: Node[]): string {
  const responding = `${nodes.filter(isResponding).length} of ${plural(nodes.length, "node")} responding`;
  const asleep = nodes.filter((node) => node.asleep).length;
  return asleep > 0 ? `${responding}, ${asleep} asleep` : responding;
}
