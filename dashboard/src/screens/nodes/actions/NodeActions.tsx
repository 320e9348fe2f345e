import { CircleOff, Crown, Ellipsis, type LucideIcon, Radar, RefreshCw, Sun, Tags, Trash2, Undo2 } from "lucide-react";

import { useBlocked } from "@/components/actions";
import { Button } from "@/components/ui/button";
import { DropdownMenu, DropdownMenuItem, DropdownMenuSeparator } from "@/components/ui/dropdown-menu";
import { useLive } from "@/live/topics";
import { DrainDialog, MainNodeDialog, ReachDialog, RemoveDialog } from "@/screens/nodes/actions/dialogs";
import { RefreshDialog, RemoveHostedDialog, WakeDialog } from "@/screens/nodes/actions/hostedDialogs";
import { LabelsDialog } from "@/screens/nodes/actions/LabelsDialog";
import { canWake } from "@/screens/nodes/describe";
import { useServices } from "@/screens/providers/data";
import type { Node } from "@sdk/schema";

/** An action that the user has chosen, and the node as it was at that moment. */
export interface NodeRequest {
  node: Node;
  action: "labels" | "main" | "drain" | "undrain" | "reach" | "wake" | "refresh" | "remove";
}

interface MenuProps {
  node: Node;
  onRequest: (request: NodeRequest) => void;
}

export function NodeMenu({ outlined, ...props }: MenuProps & { outlined?: boolean }) {
  const trigger = (
    <Button
      variant={outlined ? "outline" : "ghost"}
      size="icon"
      className={outlined ? "size-9" : undefined}
      aria-label={`Actions for ${props.node.name}`}
    >
      <Ellipsis />
    </Button>
  );
  return (
    <DropdownMenu trigger={trigger}>
      <MenuItems {...props} />
    </DropdownMenu>
  );
}

function MenuItems({ node, onRequest }: MenuProps) {
  const blocked = useBlocked("admin");
  const hasService = useServices().data?.services.some((service) => service.id === node.id);
  const alwaysOn = useLive("nodes").data?.nodes.filter((each) => each.trusted && !each.part_time).length;
  const reachBlocked = useBlocked("admin", false);
  const reason = blocked ?? (node.self ? "To remove this node, open the dashboard on another one." : undefined);
  const item = (action: NodeRequest["action"], Icon: LucideIcon, label: string, disabled: unknown) => (
    <DropdownMenuItem
      destructive={action === "remove"}
      disabled={!!disabled}
      onSelect={() => onRequest({ node, action })}
    >
      <Icon aria-hidden />
      {label}
    </DropdownMenuItem>
  );
  return (
    <>
      {canWake(node) && item("wake", Sun, "Wake", blocked)}
      {item("labels", Tags, "Edit labels", blocked)}
      {node.trusted && !node.part_time && alwaysOn === 2 && item("main", Crown, "Make the main node", blocked)}
      {node.draining
        ? item("undrain", Undo2, "Return to service", blocked)
        : item("drain", CircleOff, "Drain", blocked)}
      {!node.self && item("reach", Radar, "Reach at a new address", reachBlocked)}
      {hasService && item("refresh", RefreshCw, "Refresh its member list", blocked)}
      <DropdownMenuSeparator />
      {item("remove", Trash2, "Remove", reason)}
      {reason && <p className="max-w-52 px-2 pb-1.5 text-xs text-muted-foreground">{reason}</p>}
    </>
  );
}

interface NodeDialogProps {
  request: NodeRequest;
  onClose: () => void;
  onRemoved?: () => void;
}

export function NodeDialog({ request: { node, action }, onClose, onRemoved }: NodeDialogProps) {
  switch (action) {
    case "labels":
      return <LabelsDialog node={node} onClose={onClose} />;
    case "main":
      return <MainNodeDialog node={node} onClose={onClose} />;
    case "drain":
    case "undrain":
      return <DrainDialog node={node} on={action === "drain"} onClose={onClose} />;
    case "reach":
      return <ReachDialog node={node} onClose={onClose} />;
    case "wake":
      return <WakeDialog node={node} onClose={onClose} />;
    case "refresh":
      return <RefreshDialog node={node} onClose={onClose} />;
    case "remove":
      return node.hosted ? (
        <RemoveHostedDialog node={node} onClose={onClose} onRemoved={onRemoved} />
      ) : (
        <RemoveDialog node={node} onClose={onClose} onRemoved={onRemoved} />
      );
  }
}
