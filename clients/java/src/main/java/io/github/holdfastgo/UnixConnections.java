package io.github.holdfastgo;

import static java.nio.channels.SelectionKey.OP_READ;
import static java.nio.channels.SelectionKey.OP_WRITE;
import static java.nio.file.LinkOption.NOFOLLOW_LINKS;

import io.github.holdfastgo.Endpoint.Reply;
import java.io.IOException;
import java.net.ConnectException;
import java.net.StandardProtocolFamily;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayDeque;
import java.util.Deque;

/**
 * The connections to a private daemon's socket. Each carries one request at a time.
 *
 * <p>A caller writes its own request, and the thread in {@link #serve} reads all responses. No
 * channel blocks, because an interrupt would close a blocking one in the middle of a release, and a
 * read on it cannot time out. The monitor guards all state, including that of the requests.
 *
 * <p>The last idle connection is reserved for urgent requests. A grant leaves its connection idle,
 * so the renewals find one even if waiters have used up the process's descriptors.
 */
final class UnixConnections {
  private static final int MAX_IDLE = 32;

  /** The JDK copies all that it is asked to write, even if the socket takes only a part. */
  private static final int CHUNK_BYTES = 64 << 10;

  private final Path socket;
  private final Object owner; // of the socket's directory, which nobody else can enter
  private final Selector selector;
  private final Deque<Connection> idle = new ArrayDeque<>(); // the most recently used is first
  private final ByteBuffer input = ByteBuffer.allocate(CHUNK_BYTES);
  private volatile boolean closed;

  private static final class Connection {
    final SocketChannel channel;
    SelectionKey key;
    UnixRequest request; // null while it is idle

    Connection(SocketChannel channel) {
      this.channel = channel;
    }
  }

  UnixConnections(Path socket) throws IOException {
    this.socket = socket;
    owner = directoryOwner();
    selector = Selector.open();
  }

  /**
   * Starts a request, without blocking. It fails with ConnectException if the daemon cannot have
   * received it. Completing it exceptionally closes its connection.
   */
  synchronized void send(UnixRequest request) {
    request.mayHaveBeenSent = true; // first, since it may be abandoned at any moment
    int reserved = request.urgent ? 0 : 1;
    while (!request.isDone()) {
      boolean reuse = idle.size() > reserved;
      try {
        begin(reuse ? idle.pop() : connect(), request);
        return;
      } catch (IOException e) {
        if (reuse) {
          continue; // the daemon had closed that connection
        }
        if (request.urgent && !closed) {
          // Probably no descriptor is free. Another request may soon leave its connection idle.
          Threads.schedule(Endpoint.NO_SOCKET_RETRY_MILLIS, () -> send(request));
          return;
        }
        request.completeExceptionally(new ConnectException(e.getMessage()));
      }
    }
  }

  private Connection connect() throws IOException {
    if (closed || !isSocketGenuine()) {
      close();
      throw new IOException("its socket is gone");
    }
    var connection = new Connection(SocketChannel.open(StandardProtocolFamily.UNIX));
    try {
      connection.channel.configureBlocking(false);
      // On a Unix socket, this succeeds or fails at once.
      connection.channel.connect(UnixDomainSocketAddress.of(socket));
      connection.key = connection.channel.register(selector, OP_READ, connection);
    } catch (IOException e) {
      discard(connection);
      if (e instanceof ConnectException) { // nothing listens, so the daemon has died
        close();
      }
      throw e;
    }
    selector.wakeup(); // a selection in progress ignores a new key
    return connection;
  }

  /**
   * Reports whether the socket is still the daemon's. If a cleaner of temporary files has removed
   * its directory, any user can create another of that name.
   */
  private boolean isSocketGenuine() {
    try {
      return directoryOwner().equals(owner) && Files.exists(socket);
    } catch (IOException e) {
      return false;
    }
  }

  private Object directoryOwner() throws IOException {
    return Files.getAttribute(socket.getParent(), "unix:uid", NOFOLLOW_LINKS);
  }

  private void begin(Connection connection, UnixRequest request) throws IOException {
    request.bytes.rewind();
    try {
      write(connection, request.bytes);
    } catch (IOException e) {
      discard(connection);
      throw e;
    }
    connection.request = request;
    request.whenComplete(
        (reply, failure) -> {
          if (failure != null) {
            abandon(connection, request);
          }
        });
  }

  /** Writes as much as the socket takes, and leaves the rest to {@link #serve}. */
  private void write(Connection connection, ByteBuffer bytes) throws IOException {
    while (bytes.hasRemaining()) {
      ByteBuffer chunk = bytes.slice(bytes.position(), Math.min(bytes.remaining(), CHUNK_BYTES));
      int written = connection.channel.write(chunk);
      if (written == 0) {
        connection.key.interestOps(OP_READ | OP_WRITE);
        selector.wakeup();
        return;
      }
      bytes.position(bytes.position() + written);
    }
    connection.key.interestOps(OP_READ);
  }

  /** Closes the request's connection, which is how the daemon learns that nobody is waiting. */
  private synchronized void abandon(Connection connection, UnixRequest request) {
    if (connection.request == request) {
      discard(connection);
    }
  }

  /** Completes requests until {@link #close}, and then fails those that remain. */
  void serve() throws IOException {
    try {
      while (!closed) {
        selector.select(key -> advance((Connection) key.attachment()));
        Thread.interrupted(); // or every later selection would return at once
      }
    } finally {
      failAll();
      selector.close();
    }
  }

  private synchronized void advance(Connection connection) {
    UnixRequest request = connection.request;
    try {
      // Reading comes first, because the daemon may reject a request before it has all of it.
      int count = connection.channel.read(input.clear());
      if (request == null) {
        if (count != 0) { // the daemon has closed an idle connection
          discard(connection);
        }
        return;
      }
      Reply reply = count < 0 ? request.readEnd() : request.read(input.flip());
      if (reply != null) {
        recycle(connection); // first, so that the caller's next request finds it
        request.complete(reply);
      } else if (count == 0) {
        write(connection, request.bytes);
      }
    } catch (IOException e) {
      fail(connection, e);
    }
  }

  private void recycle(Connection connection) {
    if (connection.request.leavesConnectionUsable() && idle.size() < MAX_IDLE) {
      connection.request = null;
      idle.push(connection);
    } else {
      discard(connection);
    }
  }

  private synchronized void failAll() {
    closed = true;
    for (SelectionKey key : selector.keys()) {
      fail((Connection) key.attachment(), new IOException("the daemon has ended"));
    }
  }

  private void fail(Connection connection, IOException failure) {
    UnixRequest request = connection.request;
    discard(connection);
    if (request != null) {
      request.completeExceptionally(failure);
    }
  }

  private void discard(Connection connection) {
    connection.request = null;
    idle.remove(connection);
    try {
      connection.channel.close();
    } catch (IOException e) {
      // The descriptor is freed all the same.
    }
    selector.wakeup(); // only a selection closes the descriptor of a registered channel
  }

  /** Reports whether {@link #close} has been called, or the daemon has been found unreachable. */
  boolean isClosed() {
    return closed;
  }

  /** Makes {@link #serve} return. It does not block. */
  void close() {
    closed = true;
    selector.wakeup();
  }

  /** Removes the socket and its directory, if they are still there. */
  void removeSocket() {
    if (isSocketGenuine()) {
      socket.toFile().delete();
      socket.getParent().toFile().delete();
    }
  }
}
