import { useEffect, useRef } from "react";

import { Sentence } from "@/components/text";
import { Field, Input, Select } from "@/components/ui/input";
import { type FieldError, type Typed, valueOf } from "@/screens/catalog/answers";
import type { CatalogQuestion } from "@sdk/schema";

const INPUT_MODES: Partial<Record<CatalogQuestion["type"], "email" | "numeric">> = {
  email: "email",
  integer: "numeric",
};

interface QuestionsProps {
  questions: CatalogQuestion[];
  typed: Typed;
  error: FieldError | undefined;
  disabled?: boolean;
  onChange: (typed: Typed) => void;
}

/** One field for each of an entry's questions. The node checks the answers. */
export function Questions({ questions, typed, error, disabled, onChange }: QuestionsProps) {
  return questions.map((question) => {
    const { name, type, choices } = question;
    const control = {
      value: valueOf(question, typed),
      required: question.default === null,
      disabled,
      onChange: (event: { target: { value: string } }) => onChange(new Map(typed).set(name, event.target.value)),
    };
    return (
      <Field
        key={name}
        label={question.prompt}
        hint={type !== "choice" && `Enter ${question.expects}.`}
        error={error?.field === name && <Sentence text={error.text} />}
      >
        {type === "choice" ? (
          <Select {...control}>
            {question.default === null && <option value="" disabled />}
            {choices.map((choice) => (
              <option key={choice} value={choice}>
                {choice}
              </option>
            ))}
          </Select>
        ) : type === "secret" ? (
          <Input {...control} type="password" autoComplete="new-password" />
        ) : (
          <Input {...control} inputMode={INPUT_MODES[type]} />
        )}
      </Field>
    );
  });
}

/** Return a ref for the fields' container. Each new refusal moves the focus to its field, whose error is then read out. */
export function useFocusOnRefusal(refusal: unknown) {
  const fields = useRef<HTMLDivElement>(null);
  useEffect(() => {
    if (refusal) fields.current?.querySelector<HTMLElement>("[aria-invalid=true]")?.focus();
  }, [refusal]);
  return fields;
}
