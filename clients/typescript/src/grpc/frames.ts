/** gRPC's framing: each message follows a compression flag and its length as 32 big-endian bits. */

const HEADER_BYTES = 5;
/** The largest message that a node sends or accepts under any settings. */
export const MAX_MESSAGE_BYTES = 256 << 20;

export function toFrame(message: Uint8Array): Buffer {
  const frame = Buffer.allocUnsafe(HEADER_BYTES + message.length);
  frame.writeUInt8(0);
  frame.writeUInt32BE(message.length, 1);
  frame.set(message, HEADER_BYTES);
  return frame;
}

/** Cuts a stream of chunks into messages. */
export class FrameReader {
  #chunks: Buffer[] = [];
  #bytes = 0;
  /** Chunks are joined only once they hold this much, so that a large message is copied once. */
  #neededBytes = HEADER_BYTES;

  /** Returns the messages that the chunk completes. Throws if the stream is not gRPC. */
  push(chunk: Buffer): Buffer[] {
    this.#chunks.push(chunk);
    this.#bytes += chunk.length;
    if (this.#bytes < this.#neededBytes) return [];
    let rest = this.#chunks.length === 1 ? chunk : Buffer.concat(this.#chunks);
    const messages: Buffer[] = [];
    while (rest.length >= (this.#neededBytes = frameBytes(rest))) {
      messages.push(rest.subarray(HEADER_BYTES, this.#neededBytes));
      rest = rest.subarray(this.#neededBytes);
    }
    this.#chunks = rest.length ? [rest] : [];
    this.#bytes = rest.length;
    return messages;
  }
}

/** The size of the first frame, or that of a header if it is incomplete. */
function frameBytes(bytes: Buffer): number {
  if (bytes.length < HEADER_BYTES) return HEADER_BYTES;
  const length = bytes.readUInt32BE(1);
  if (bytes.readUInt8() !== 0 || length > MAX_MESSAGE_BYTES) throw new Error("the response is not a gRPC message");
  return HEADER_BYTES + length;
}
