import { Plus, Rocket } from "lucide-react";
import type { ReactNode } from "react";
import { useLocation } from "wouter";

import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { Card, CardHeader } from "@/components/ui/card";
import { command } from "@/lib/command";
import { FirstProgram } from "@/screens/overview/FirstProgram";

interface FirstStepsProps {
  needsNode: boolean;
  needsApp: boolean;
  onAddNode: () => void;
}

/** Suggest what a new mesh lacks. */
export function FirstSteps({ needsNode, needsApp, onAddNode }: FirstStepsProps) {
  const [, navigate] = useLocation();
  return (
    <Card>
      <CardHeader title={needsApp ? "Your mesh is running. Here is what to do next." : "Next step"} />
      {needsApp && <FirstProgram />}
      <div className="flex border-t max-md:flex-col max-md:divide-y md:divide-x">
        {needsNode && (
          <Step
            title="Add a node"
            text="If this node fails, its data is lost. With three, any one can fail."
            line={command("invite")}
          >
            <ActionButton scope="admin" variant={needsApp ? "outline" : "default"} onClick={onAddNode}>
              <Plus aria-hidden />
              Add node
            </ActionButton>
          </Step>
        )}
        {needsApp && (
          <Step
            title="Deploy your own app"
            text="Python, Node.js and static projects need no configuration."
            line={command("deploy")}
          >
            <ActionButton scope="deploy" variant="outline" onClick={() => navigate("/deploy")}>
              <Rocket aria-hidden />
              Deploy an app
            </ActionButton>
          </Step>
        )}
      </div>
    </Card>
  );
}

function Step({ title, text, line, children }: { title: string; text: string; line: string; children: ReactNode }) {
  return (
    <div className="flex min-w-0 flex-1 flex-col p-4">
      <h3 className="font-medium">{title}</h3>
      <p className="mt-0.5 mb-3 text-muted-foreground">{text}</p>
      <div className="mt-auto flex flex-wrap gap-2">
        {children}
        <Command text={line} />
      </div>
    </div>
  );
}
