package io.github.holdfastgo;

import java.time.Duration;
import java.util.List;

/**
 * Describes the daemons' store.
 *
 * @param name the kind of store, such as etcd
 * @param storeClass the strength of mutual exclusion, from "A" (consensus) to "D" (best effort)
 * @param minTtl the shortest TTL that it accepts
 * @param maxTtl the longest TTL that it accepts
 * @param warnings its unsafe settings
 */
public record StoreInfo(
    String name, String storeClass, Duration minTtl, Duration maxTtl, List<String> warnings) {}
