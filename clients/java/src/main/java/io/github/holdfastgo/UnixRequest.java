package io.github.holdfastgo;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.JsonObject;
import io.github.holdfastgo.Endpoint.Reply;
import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.nio.ByteBuffer;
import java.util.concurrent.CompletableFuture;

/**
 * A request to a private daemon, which completes with its reply.
 *
 * <p>The JDK's HTTP client cannot use a Unix socket, so this class writes the request and reads the
 * response. It understands only what holdfastd sends. It speaks HTTP/1.0 (RFC 1945) with
 * keep-alive, in which a body is never chunked: it has a length, or ends with its connection.
 */
final class UnixRequest extends CompletableFuture<Reply> {
  private static final String END_OF_HEAD = "\r\n\r\n";
  private static final int UNTIL_CLOSED = -1;

  /** The encoded request. Its position is that of the next byte to write. */
  final ByteBuffer bytes;

  final boolean urgent;

  /** False while the request waits for its daemon to start. */
  volatile boolean mayHaveBeenSent;

  // The response so far.
  private final StringBuilder head = new StringBuilder();
  private final ByteArrayOutputStream body = new ByteArrayOutputStream();
  private int status; // zero until the head is complete
  private int length = UNTIL_CLOSED;
  private boolean isProblem;
  private boolean keepAlive;
  private String warning;

  /** Encodes a POST, or a GET if the body is null. */
  UnixRequest(String path, JsonObject json) {
    byte[] content = json == null ? new byte[0] : json.toString().getBytes(UTF_8);
    String header =
        (json == null ? "GET " : "POST ")
            + path
            + " HTTP/1.0\r\nHost: localhost\r\nConnection: keep-alive\r\n"
            + "Content-Type: application/json\r\nContent-Length: "
            + content.length
            + END_OF_HEAD;
    byte[] start = header.getBytes(UTF_8);
    bytes = ByteBuffer.allocate(start.length + content.length).put(start).put(content).flip();
    urgent = Endpoint.URGENT.contains(path);
  }

  /** Consumes the next bytes of the response. Returns the reply if it is complete, or else null. */
  Reply read(ByteBuffer input) {
    while (status == 0 && input.hasRemaining()) {
      head.append((char) input.get());
      if (head.indexOf(END_OF_HEAD, head.length() - END_OF_HEAD.length()) >= 0) {
        parseHead();
      }
    }
    body.write(input.array(), input.position(), input.remaining());
    return body.size() == length ? reply() : null;
  }

  /** Returns the reply when the daemon has closed the connection, or throws if it is cut short. */
  Reply readEnd() throws EOFException {
    if (status == 0 || length != UNTIL_CLOSED) {
      throw new EOFException("the daemon closed the connection");
    }
    return reply();
  }

  /** Reports whether the connection can take another request after the reply. */
  boolean leavesConnectionUsable() {
    return keepAlive && !bytes.hasRemaining();
  }

  private void parseHead() {
    String text = head.toString();
    status = Integer.parseInt(text.split(" ", 3)[1]);
    isProblem = field(text, "Content-Type").startsWith("application/problem+json");
    keepAlive = field(text, "Connection").equals("keep-alive");
    warning = field(text, Endpoint.WARNING_HEADER);
    String declared = status == 204 ? "0" : field(text, "Content-Length");
    length = declared.isEmpty() ? UNTIL_CLOSED : Integer.parseInt(declared);
  }

  /** Returns a header's value, or "" if it is absent. Go spells each name in one way only. */
  private static String field(String head, String name) {
    String prefix = "\r\n" + name + ": ";
    int start = head.indexOf(prefix);
    if (start < 0) {
      return "";
    }
    start += prefix.length();
    return head.substring(start, head.indexOf('\r', start));
  }

  private Reply reply() {
    return new Reply(status, isProblem, body.toString(UTF_8), warning);
  }
}
