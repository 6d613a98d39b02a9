package io.github.holdfastgo;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.time.Duration;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CountDownLatch;

/**
 * Orders the threads of one client that want the same lock in the same mode, so that only the first
 * of them waits at the daemon. It leaves the queue when it is granted the lock, not when it
 * releases it, so readers and the holders of a semaphore still run concurrently.
 */
final class LocalQueues {
  // A daemon may refuse new work until the nested calls have ended, so those queue separately.
  private record Key(String name, int limit, boolean nested) {}

  // Guarded by this. Each set is in arrival order and is never empty.
  private final Map<Key, Set<Place>> queues = new HashMap<>();

  // Guarded by this. For each queue, why its threads are waiting, if that is known.
  private final Map<Key, HoldfastException> reasons = new HashMap<>();

  /** Adds a place at the back. The caller must {@link Place#leave} it. */
  synchronized Place join(String name, int limit, boolean nested, String label) {
    var place = new Place(new Key(name, limit, nested), label);
    queues.computeIfAbsent(place.key, key -> new LinkedHashSet<>()).add(place);
    first(place.key).atFront.countDown();
    return place;
  }

  /** Returns the threads that wait for the named lock but not yet at the daemon. */
  synchronized List<Contender> waiters(String name) {
    long now = Time.now();
    return queues.entrySet().stream()
        .filter(queue -> queue.getKey().name().equals(name))
        .flatMap(queue -> queue.getValue().stream().skip(1))
        .map(
            place ->
                new Contender("", place.label, 0, Duration.ofMillis(now - place.arrived), false))
        .toList();
  }

  private Place first(Key key) {
    return queues.get(key).iterator().next();
  }

  final class Place {
    private final Key key;
    private final String label;
    private final long arrived = Time.now();
    private final CountDownLatch atFront = new CountDownLatch(1);

    private Place(Key key, String label) {
      this.key = key;
      this.label = label;
    }

    /** Blocks until this place is the first or the deadline passes. */
    void awaitFront(long deadline) throws InterruptedException {
      atFront.await(Time.until(deadline), MILLISECONDS);
    }

    /** Records why the threads in this queue cannot have the lock, or null if that is unknown. */
    void setReason(HoldfastException reason) {
      synchronized (LocalQueues.this) {
        reasons.put(key, reason);
      }
    }

    /** Returns the latest argument of {@link #setReason} from any place in this queue, or null. */
    HoldfastException reason() {
      synchronized (LocalQueues.this) {
        return reasons.get(key);
      }
    }

    void leave() {
      synchronized (LocalQueues.this) {
        Set<Place> queue = queues.get(key);
        queue.remove(this);
        if (queue.isEmpty()) {
          queues.remove(key);
          reasons.remove(key);
        } else {
          first(key).atFront.countDown();
        }
      }
    }
  }
}
