// The choice that the page sends with each request. The first is the default.
export const TONES = ["friendly", "concise", "formal"] as const;
