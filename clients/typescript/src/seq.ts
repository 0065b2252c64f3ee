// The `Stream-Seq` of an attempt, which is all the state that a response has besides its output:
//
//     FENCE.INDEX.NUMBER.SUBSCRIPTION:STREAM;STAGE
//
// `FENCE.INDEX` is the rank, which orders the attempts. `NUMBER` counts them, and the names identify the job.
// A stored response may have only the rank, if a package of 0.5.0 has written it. The Python package has the same
// format.

/** Where a job comes from. */
export interface JobAddress {
  subscription: string;
  stream: string;
}

/** The writes of one attempt, in bytewise order. */
export const STAGES = {
  claim: "",
  firstAppend: "+",
  /** A tool has finished, so no attempt may follow. */
  usedTool: ",",
  close: "-",
  /** The attempt has failed, and its worker is about to report the delay of the job. */
  delayed: "delayed",
  /** A shutdown has ended the attempt, which therefore does not count. */
  refunded: "refunded",
};

/** What the last `Stream-Seq` of a response says about its last attempt. */
export interface LastAttempt {
  rank: string;
  /** The attempts so far. It is 0 if the `Stream-Seq` has only a rank. */
  count: number;
  job?: JobAddress;
  hasUsedTool: boolean;
  /** In the stage `delayed`: the generation of its wake. */
  delayingWake?: number;
}

/** The server accepts 256 bytes. The rest is for the stage, and for the close of a stop. */
const CLAIM_BYTES_MAX = 240;
/** A fence ends with the generation of its wake. */
const GENERATION_DIGITS = 16;
const FORMAT = /^(f[0-9a-f]{40}\.\d*)(?:\.(\d{1,9})\.(?:([^:;]+):([^:;]+))?;(.*))?/;

export const fenceOf = (seq: string): string => seq.split(".")[0]!;
const encode = (name: string) => name.split("/").map(encodeURIComponent).join("/");

/**
 * The `Stream-Seq` of an attempt's claim, to which its other writes add their stage. It omits names that do not fit.
 */
export function claimSeqOf(rank: string, number: number, job: JobAddress): string {
  const named = `${rank}.${number}.${encode(job.subscription)}:${encode(job.stream)};`;
  return named.length <= CLAIM_BYTES_MAX ? named : `${rank}.${number}.;`;
}

/** Returns nothing if no attempt has written this `Stream-Seq`. */
export function lastAttemptOf(seq: string): LastAttempt | undefined {
  const [, rank, number = "0", subscription, stream, stage] = FORMAT.exec(seq) ?? [];
  if (!rank) return undefined;
  const count = Number(number) - (stage === STAGES.refunded ? 1 : 0);
  const delayingWake = stage === STAGES.delayed ? parseInt(fenceOf(rank).slice(-GENERATION_DIGITS), 16) : undefined;
  // The first append or a stop may have extended that stage.
  const hasUsedTool = stage?.startsWith(STAGES.usedTool) ?? false;
  return { rank, count, job: addressOf(subscription, stream), hasUsedTool, delayingWake };
}

function addressOf(subscription: string | undefined, stream: string | undefined): JobAddress | undefined {
  if (!subscription || !stream) return undefined;
  try {
    return { subscription: decodeURIComponent(subscription), stream: decodeURIComponent(stream) };
  } catch {
    // Any client that may append can set the header.
    return undefined;
  }
}
