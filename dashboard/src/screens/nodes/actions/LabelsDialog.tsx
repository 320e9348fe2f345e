import { Plus, X } from "lucide-react";
import { useRef, useState } from "react";
import { flushSync } from "react-dom";

import { api, call } from "@/api/client";
import { ActionDialog } from "@/components/actions";
import { Button } from "@/components/ui/button";
import { Input } from "@/components/ui/input";
import { command } from "@/lib/command";
import { labelChanges, labelProblem, type LabelRow } from "@/screens/nodes/actions/labels";
import type { Node } from "@sdk/schema";

const BLANK: LabelRow = { key: "", value: "" };

export function LabelsDialog({ node, onClose }: { node: Node; onClose: () => void }) {
  const [rows, setRows] = useState(() => {
    const existing = Object.entries(node.labels).map(([key, value]) => ({ key, value }));
    return existing.length > 0 ? existing : [BLANK];
  });
  const labels = labelChanges(node.labels, rows);
  const words = labels.length > 0 ? labels : ["KEY=VALUE"];
  const perform = async () => {
    await call(api.POST("/v1/nodes/{name}/labels", { params: { path: { name: node.id } }, body: { labels } }));
    return `The labels of ${node.name} were saved`;
  };
  return (
    <ActionDialog
      title={`Labels of ${node.name}`}
      description="An app can require labels in the constraints of its app.yaml."
      command={command("nodes", "label", node.name, words.some((word) => word.startsWith("-")) && "--", ...words)}
      submitLabel="Save"
      canSubmit={labels.length > 0 && !labelProblem(rows)}
      perform={perform}
      onClose={onClose}
    >
      <LabelFields rows={rows} onChange={setRows} />
    </ActionDialog>
  );
}

export function LabelFields({ rows, onChange }: { rows: LabelRow[]; onChange: (rows: LabelRow[]) => void }) {
  const box = useRef<HTMLDivElement>(null);
  const addButton = useRef<HTMLButtonElement>(null);
  const edit = (index: number, change: Partial<LabelRow>) =>
    onChange(rows.map((row, at) => (at === index ? { ...row, ...change } : row)));
  const add = () => {
    flushSync(() => onChange([...rows, BLANK]));
    box.current?.querySelectorAll("input")[rows.length * 2]?.focus();
  };
  const remove = (index: number) => {
    addButton.current?.focus();
    onChange(rows.filter((_, at) => at !== index));
  };
  return (
    <div ref={box} role="group" aria-label="Labels" className="grid grid-cols-1 gap-2">
      {rows.map((row, index) => (
        <div key={index} className="flex items-center gap-2">
          <Input
            aria-label={`Key ${index + 1}`}
            placeholder="disk"
            value={row.key}
            onChange={(event) => edit(index, { key: event.target.value })}
          />
          <span className="text-muted-foreground">=</span>
          <Input
            aria-label={`Value ${index + 1}`}
            placeholder="ssd"
            value={row.value}
            onChange={(event) => edit(index, { value: event.target.value })}
          />
          <Button variant="ghost" size="icon" aria-label={`Remove label ${index + 1}`} onClick={() => remove(index)}>
            <X />
          </Button>
        </div>
      ))}
      <div className="flex items-center gap-3">
        <Button ref={addButton} variant="outline" size="sm" onClick={add}>
          <Plus aria-hidden />
          Add label
        </Button>
        <p role="status" className="text-[13px] wrap-anywhere text-warning">
          {labelProblem(rows)}
        </p>
      </div>
    </div>
  );
}
