import { useState } from "react";

import { api, call } from "@/api/client";
import { type ApiError, asApiError } from "@/api/errors";
import { useQuery } from "@/api/hooks";
import { ActionButton, ActionDialog } from "@/components/actions";
import { Facts } from "@/components/Page";
import { Loadable } from "@/components/states";
import { Alert } from "@/components/ui/alert";
import { Checkbox } from "@/components/ui/input";
import { projectRoute } from "@/screens/apps/parts";
import { answersOf, fieldErrorOf, type Typed, updateCommand } from "@/screens/catalog/answers";
import { Questions, useFocusOnRefusal } from "@/screens/catalog/Questions";
import { startChange } from "@/screens/projects/changes";
import type { CatalogUpdate, Installation } from "@sdk/schema";

/** Offer an update; nothing if the node has no newer entry. */
export function UpdateOffer({ installation, onReview }: { installation: Installation; onReview: () => void }) {
  const { title, version, update } = installation;
  if (!update) return null;
  const review = (
    <ActionButton scope="deploy" size="sm" onClick={onReview}>
      Review the update
    </ActionButton>
  );
  const news = update === version ? `The entry for ${title} ${version} has changed` : `${title} ${update} is available`;
  return <Alert tone="accent" title={news} action={review} />;
}

/** Show what an update changes, keeps and saves, ask the entry's new questions, and start it. */
export function UpdateDialog({ name, onClose }: { name: string; onClose: () => void }) {
  const params = { path: { name } };
  const plan = useQuery(name, (signal) =>
    call(api.POST("/v1/installations/{name}/update/plan", { params, body: {}, signal })),
  );
  const [typed, setTyped] = useState<Typed>(new Map());
  const [refusal, setRefusal] = useState<ApiError>();
  const [consents, setConsents] = useState(false);
  const detached = plan.data?.detached ?? [];
  const questions = plan.data?.questions ?? [];
  const fields = useFocusOnRefusal(refusal);

  const perform = async () => {
    const body = {
      answers: answersOf(questions, typed) as Record<string, never>,
      ...(consents && { detach_data: true }),
    };
    try {
      await startChange(name, { kind: "update", route: projectRoute(name) }, (options) =>
        api.POST("/v1/installations/{name}/update", { params, body, ...options }),
      );
    } catch (failure) {
      setRefusal(asApiError(failure));
      throw failure;
    }
  };
  const error = fieldErrorOf(refusal, questions);
  return (
    <ActionDialog
      title={`Update ${name}?`}
      description="If the update fails, a rollback brings back the present version and the saved data."
      command={updateCommand(name, questions, typed)}
      submitLabel="Update"
      canSubmit={plan.data?.is_current === false && (consents || detached.length === 0)}
      perform={perform}
      isShownElsewhere={(failure) => !!fieldErrorOf(failure, questions)}
      onClose={onClose}
    >
      <Loadable state={plan}>{(update) => <Preview update={update} />}</Loadable>
      {detached.length > 0 && (
        <Checkbox
          label="Go ahead without this data"
          hint={`${detached.join("; ")}. The data is not deleted.`}
          checked={consents}
          onChange={(event) => setConsents(event.target.checked)}
        />
      )}
      {questions.length > 0 && (
        <div ref={fields} className="grid gap-4">
          <Questions
            questions={questions}
            typed={typed}
            error={error}
            onChange={(typed) => {
              setTyped(typed);
              setRefusal(undefined);
            }}
          />
        </div>
      )}
    </ActionDialog>
  );
}

function Preview({ update }: { update: CatalogUpdate }) {
  if (update.is_current) return <Alert tone="success" title={`${update.name} is up to date`} />;
  const list = (texts: string[], none: string, className?: string) =>
    texts.length === 0
      ? none
      : texts.map((text) => (
          <p key={text} className={className}>
            {text}
          </p>
        ));
  return (
    <Facts
      items={[
        ["Installed", `${update.title} ${update.old_version}`],
        ["New", `${update.title} ${update.new_version}`],
        ["Changes", list(update.changes, "No settings", "font-mono text-xs leading-5")],
        ["Kept", update.kept.length > 0 ? `Your settings: ${update.kept.join(", ")}` : "You have changed no settings"],
        ["Saved first", list(update.saved, "Nothing")],
        ["Not saved", list(update.not_saved, "Nothing")],
      ]}
    />
  );
}
