package io.github.holdfastgo;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/**
 * The leases that one thread holds through one client. Other threads may remove them. A thread may
 * hold thousands, so no method looks at all of them.
 *
 * <p>It is not final, so that a test can make a release fail.
 */
class ThreadLeases {
  private final TreeMap<Long, Lease> byId = new TreeMap<>(); // which is the order of acquisition
  private final Map<String, List<Lease>> byName = new HashMap<>();

  synchronized void add(Lease lease) {
    byId.put(lease.id(), lease);
    byName.computeIfAbsent(lease.name(), name -> new ArrayList<>(1)).add(lease);
  }

  synchronized void remove(Lease lease) {
    if (byId.remove(lease.id()) == null) {
      return;
    }
    List<Lease> sameName = byName.get(lease.name());
    sameName.remove(lease);
    if (sameName.isEmpty()) {
      byName.remove(lease.name());
    }
  }

  /** Returns the leases on the named lock. */
  synchronized List<Lease> on(String name) {
    return List.copyOf(byName.getOrDefault(name, List.of()));
  }

  /** Returns up to the given number of the newest leases. */
  synchronized List<Lease> newest(int count) {
    var newest = new ArrayList<Lease>();
    for (Lease lease : byId.descendingMap().values()) {
      if (newest.size() == count) {
        break;
      }
      newest.add(lease);
    }
    return newest;
  }
}
