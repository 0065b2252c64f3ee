/** Puts a blank line between the texts of two steps, unless white space separates them. */
export class StepSeparator {
  #endsInWord = false;
  #isNewStep = false;

  startStep(): void {
    this.#isNewStep = true;
  }

  separate(text: string): string {
    if (!text) return "";
    const needsBreak = this.#isNewStep && this.#endsInWord && !/^\s/.test(text);
    this.#isNewStep = false;
    this.#endsInWord = /\S/.test(text.slice(-1));
    return needsBreak ? `\n\n${text}` : text;
  }
}
