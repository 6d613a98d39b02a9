// The parser for a private daemon's responses, which are HTTP/1.1 (RFC 9112). It needs to understand only what
// holdfastd sends, and so rejects interim responses and any transfer coding but "chunked".

/** A complete response. */
export interface Response {
  status: number;
  contentType: string | undefined;
  /** The header `Holdfast-Warning`. */
  warning: string | undefined;
  content: string;
}

/** A step of the parser, which yields whenever it needs more input. */
type Parsing<T> = Generator<void, T>;

const MAX_LINE_BYTES = 16 << 10;
const CR = 0x0d;
const LF = 0x0a;
const NO_BYTES = Buffer.alloc(0);

/** Reads one response, which may arrive in any number of pieces. */
export class ResponseReader {
  /** Whether the response is complete, and its connection can take another request. */
  keepAlive = false;
  readonly #parsing = this.#response();
  readonly #body: Buffer[] = [];
  #input: Buffer = NO_BYTES;
  #offset = 0; // of the first unread byte in the input
  #ended = false;

  /** Takes the next bytes, and returns the response once it is complete. Throws if it is malformed. */
  feed(data: Buffer): Response | undefined {
    this.#input = this.#unread > 0 ? Buffer.concat([this.#input.subarray(this.#offset), data]) : data;
    this.#offset = 0;
    const step = this.#parsing.next();
    return step.done ? step.value : undefined;
  }

  /** Returns the response if the end of the connection completes it, and otherwise throws. */
  end(): Response {
    this.#ended = true;
    const response = this.feed(NO_BYTES);
    if (!response) throw new Error("the connection was closed without a complete response");
    return response;
  }

  get #unread(): number {
    return this.#input.length - this.#offset;
  }

  *#response(): Parsing<Response> {
    const statusLine = yield* this.#line();
    const status = Number(extract(/^HTTP\/1\.1 ([2-5]\d\d) /, statusLine));
    const headers = yield* this.#fields();
    if (status !== 204) yield* this.#content(headers);
    // Further bytes answer no request, and must not pass for the next response.
    this.keepAlive = headers.get("connection") !== "close" && this.#unread === 0 && !this.#ended;
    return {
      status,
      contentType: headers.get("content-type"),
      warning: headers.get("holdfast-warning"),
      content: Buffer.concat(this.#body).toString(),
    };
  }

  /** Reads the headers or the trailers, and returns them by their lowercase names. */
  *#fields(): Parsing<Map<string, string>> {
    const fields = new Map<string, string>();
    for (;;) {
      const line = yield* this.#line();
      if (line === "") return fields;
      const name = extract(/^([\w-]+):/, line).toLowerCase();
      const value = line.slice(name.length + 1).trim();
      fields.set(name, fields.has(name) ? `${fields.get(name)}, ${value}` : value);
    }
  }

  *#content(headers: Map<string, string>): Parsing<void> {
    const coding = headers.get("transfer-encoding");
    const length = headers.get("content-length");
    if (coding !== undefined) {
      if (coding !== "chunked") throw malformed(coding);
      yield* this.#chunks();
    } else if (length !== undefined) {
      yield* this.#bytes(Number(extract(/^(\d{1,10})$/, length)));
    } else {
      // Such a body ends with its connection.
      while (!this.#ended) {
        this.#take(Infinity);
        yield;
      }
    }
  }

  *#chunks(): Parsing<void> {
    for (;;) {
      const sizeLine = yield* this.#line();
      const size = parseInt(extract(/^([\da-f]{1,8})(?:;|$)/i, sizeLine), 16);
      if (size === 0) break;
      yield* this.#bytes(size);
      const excess = yield* this.#line();
      if (excess !== "") throw malformed(excess);
    }
    yield* this.#fields();
  }

  /** Reads exactly `count` bytes of the body. */
  *#bytes(count: number): Parsing<void> {
    let missing = count - this.#take(count);
    while (missing > 0) {
      yield;
      missing -= this.#take(missing);
    }
  }

  /** Moves at most `limit` bytes from the input to the body, and returns their number. */
  #take(limit: number): number {
    const count = Math.min(limit, this.#unread);
    this.#body.push(this.#input.subarray(this.#offset, this.#offset + count));
    this.#offset += count;
    return count;
  }

  /** Reads a line, and returns it without its CRLF. */
  *#line(): Parsing<string> {
    let end = this.#input.indexOf(LF, this.#offset);
    while (end < 0) {
      if (this.#unread > MAX_LINE_BYTES) throw new Error("malformed response: a line is too long");
      yield;
      end = this.#input.indexOf(LF, this.#offset);
    }
    const hasCR = end > this.#offset && this.#input[end - 1] === CR;
    if (!hasCR) throw new Error("malformed response: a line does not end in CRLF");
    const line = this.#input.toString("utf8", this.#offset, end - 1);
    this.#offset = end + 1;
    return line;
  }
}

/** Returns the first group of `pattern` in `text`, and throws if there is no match. */
function extract(pattern: RegExp, text: string): string {
  const match = pattern.exec(text);
  if (!match) throw malformed(text);
  return match[1]!;
}

function malformed(text: string): Error {
  return new Error(`malformed response: unexpected ${JSON.stringify(text.slice(0, 20))}`);
}
