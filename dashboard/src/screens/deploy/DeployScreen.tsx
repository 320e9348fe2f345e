import { Check } from "lucide-react";
import { useEffect, useRef } from "react";

import { Page } from "@/components/Page";
import { Button } from "@/components/ui/button";
import { cn } from "@/lib/cn";
import { navigate, useRouteQuery } from "@/shell/route";

import { isRunning, type Step, STEPS } from "./machine";
import { ComposeReview, ComposeRun } from "./steps/ComposeSteps";
import { ReviewStep } from "./steps/ReviewStep";
import { RunStep } from "./steps/RunStep";
import { SecretsStep } from "./steps/SecretsStep";
import { SettingsStep } from "./steps/SettingsStep";
import { SourceStep } from "./steps/SourceStep";
import { dispatch, enterScreen, useWizard } from "./store";

const LABELS: Record<Step, string> = {
  source: "Source",
  settings: "Settings",
  secrets: "Secrets",
  review: "Review",
  deploy: "Deploy",
};

const COMPOSE_STEPS: Step[] = ["source", "review", "deploy"];

export function DeployScreen() {
  const requested = useRouteQuery().get("app") || null;
  useEffect(() => enterScreen(requested), [requested]);
  const state = useWizard();
  const { step, target, project, draft, checked, review, compose, run } = state;
  const content = useFocusOnChange(step);

  const startOver = () => {
    dispatch({ type: "reset", target: null });
    navigate("/deploy", { replace: true });
  };
  return (
    <div className="mx-auto max-w-3xl">
      <Page
        title={target ? `Deploy ${target}` : "Deploy an app"}
        description={
          project ? `From the ${project.kind} ${project.label}` : "From a folder, an archive, a repository or an image"
        }
        actions={
          project &&
          !isRunning(state) && (
            <Button variant="outline" size="sm" onClick={startOver}>
              {run?.result?.outcome === "healthy" ? "Deploy another app" : "Start over"}
            </Button>
          )
        }
      >
        <Stepper
          steps={compose ? COMPOSE_STEPS : STEPS}
          current={step}
          isLocked={isRunning(state)}
          isComplete={run?.result?.outcome === "healthy"}
        />
        <div
          ref={content}
          role="group"
          aria-label={`${LABELS[step]} step`}
          tabIndex={-1}
          className="flex flex-col gap-4 outline-none"
        >
          {step === "source" && <SourceStep />}
          {step === "settings" && project && draft && <SettingsStep project={project} draft={draft} />}
          {step === "secrets" && project && checked && <SecretsStep project={project} checked={checked} />}
          {step === "review" && project && draft && review && (
            <ReviewStep project={project} draft={draft} review={review} />
          )}
          {step === "review" && project && compose && <ComposeReview project={project} compose={compose} />}
          {step === "deploy" && compose && run && <ComposeRun compose={compose} run={run} />}
          {step === "deploy" && review && run && <RunStep review={review} run={run} />}
        </div>
      </Page>
    </div>
  );
}

/** Move the focus and the view to the start of a new step, because the button that led there is gone. */
function useFocusOnChange(step: Step) {
  const element = useRef<HTMLDivElement>(null);
  const shown = useRef(step);
  useEffect(() => {
    if (shown.current === step) return;
    shown.current = step;
    scrollTo(0, 0);
    if (!element.current?.contains(document.activeElement)) element.current?.focus({ preventScroll: true });
  }, [step]);
  return element;
}

interface StepperProps {
  steps: readonly Step[];
  current: Step;
  isLocked: boolean;
  isComplete: boolean;
}

function Stepper({ steps, current, isLocked, isComplete }: StepperProps) {
  const position = steps.indexOf(current);
  return (
    <ol aria-label="Steps" className="flex items-center gap-2">
      {steps.map((step, index) => {
        const isDone = index < position || isComplete;
        return (
          <li
            key={step}
            aria-current={step === current ? "step" : undefined}
            className="flex items-center gap-2 not-last:grow"
          >
            <button
              type="button"
              disabled={index >= position || step === "review" || isLocked}
              onClick={() => dispatch({ type: "back", step })}
              className={cn(
                "flex items-center gap-2 rounded-full font-medium enabled:hover:text-accent",
                index > position && "text-muted-foreground",
              )}
            >
              <span
                aria-hidden
                className={cn(
                  "grid size-6 place-items-center rounded-full text-xs",
                  step === current
                    ? "bg-primary text-primary-foreground"
                    : isDone
                      ? "bg-accent-soft text-accent"
                      : "border border-input",
                )}
              >
                {isDone ? <Check className="size-3.5" /> : index + 1}
              </span>
              <span className={cn(step !== current && "max-sm:sr-only")}>{LABELS[step]}</span>
            </button>
            {index < steps.length - 1 && <span className={cn("h-px grow", isDone ? "bg-accent/40" : "bg-border")} />}
          </li>
        );
      })}
    </ol>
  );
}
