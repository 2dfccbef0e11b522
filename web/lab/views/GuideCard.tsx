// The text of a guide's current step, and the buttons that go on.

import { GUIDES, type Guide } from "../guides";

interface Props {
  guide: Guide;
  step: number;
  onGo: (guide: Guide, step: number) => void;
}

export function GuideCard({ guide, step, onGo }: Props) {
  const { title, text, hint } = guide.steps[step] ?? {};
  const isLast = step === guide.steps.length - 1;
  const following = GUIDES[GUIDES.indexOf(guide) + 1];
  return (
    <section class="guide" aria-label="Guide">
      <div aria-live="polite">
        <h2>
          <span class="count">
            {step + 1}/{guide.steps.length}
          </span>
          {title}
        </h2>
        <p>{hint ? `${text} ${hint}` : text}</p>
      </div>
      <div class="buttons">
        <button type="button" disabled={step === 0} onClick={() => onGo(guide, step - 1)}>
          Back
        </button>
        {(!isLast || following) && (
          <button type="button" class="primary" onClick={() => (isLast && following ? onGo(following, 0) : onGo(guide, step + 1))}>
            {isLast ? "Next guide" : "Next"}
          </button>
        )}
      </div>
    </section>
  );
}
