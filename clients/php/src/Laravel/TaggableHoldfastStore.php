<?php

declare(strict_types=1);

namespace Holdfast\Laravel;

use Illuminate\Contracts\Cache\Store;

/**
 * A HoldfastStore whose values can have tags. It is a class of its own because Cache::supportsTags() only checks
 * whether the method exists.
 *
 * @internal
 */
final class TaggableHoldfastStore extends HoldfastStore
{
    public function tags($names)
    {
        $tagged = $this->values->tags(...func_get_args());

        // A tagged cache takes locks from its store, and those must exclude Cache::lock(). Laravel 8 has no setter.
        $setStore = function (Store $store): void {
            $this->store = $store;
        };
        $setStore->call($tagged, $this);

        return $tagged;
    }
}
