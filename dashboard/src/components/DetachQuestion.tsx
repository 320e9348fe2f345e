/** Asks for consent when the node refuses a release because it would leave data behind. */

import { create } from "zustand";

import { ApiError } from "@/api/errors";
import { onDemand } from "@/lib/onDemand";

interface Question {
  /** The data, as the node describes it. */
  detail: string;
  answer: (goAhead: boolean) => void;
}

const useQuestion = create<{ question?: Question }>(() => ({}));
const DetachDialog = onDemand(async () => (await import("@/components/DetachDialog")).DetachDialog);

/** Stream a request that creates releases. If the node wants consent and the user gives it, send it again. */
export async function* withConsent<T>(send: (consent: { detach_data?: true }) => AsyncGenerator<T>): AsyncGenerator<T> {
  try {
    yield* send({});
  } catch (error) {
    if (!(error instanceof ApiError) || error.code !== "app.detaches-data") throw error;
    if (!(await ask(error.problem.detail ?? error.message))) throw error;
    yield* send({ detach_data: true });
  }
}

async function ask(detail: string): Promise<boolean> {
  useQuestion.getState().question?.answer(false);
  return new Promise((resolve) => {
    const answer = (goAhead: boolean) => {
      useQuestion.setState({ question: undefined });
      resolve(goAhead);
    };
    useQuestion.setState({ question: { detail, answer } });
  });
}

export function DetachQuestion() {
  const { question } = useQuestion();
  return question && <DetachDialog {...question} />;
}
