<?php

declare(strict_types=1);

namespace Holdfast\Laravel;

use Holdfast\Client;
use Illuminate\Cache\CacheManager;
use Illuminate\Console\Scheduling;
use Illuminate\Contracts\Foundation\Application;
use Illuminate\Support\ServiceProvider;

/** Registers a Client, configured by config/holdfast.php, and the cache driver "holdfast". */
final class HoldfastServiceProvider extends ServiceProvider
{
    private const CONFIG = __DIR__ . '/../../config/holdfast.php';

    public function register(): void
    {
        $this->mergeConfigFrom(self::CONFIG, 'holdfast');
        $this->app->singleton(Client::class, self::createClient(...));
        $this->app->bindIf(Scheduling\EventMutex::class, EventMutex::class);
        $this->app->bindIf(Scheduling\SchedulingMutex::class, SchedulingMutex::class);

        // Other providers may use the cache while they boot. The manager rebinds the closure, so it cannot be static.
        $createRepository = self::createRepository(...);
        $this->callAfterResolving('cache', function (CacheManager $cache) use ($createRepository): void {
            $cache->extend('holdfast', fn (Application $app, array $config) => $createRepository($app, $config));
        });
    }

    public function boot(): void
    {
        $this->publishes([self::CONFIG => $this->app->configPath('holdfast.php')], 'holdfast');
    }

    private static function createClient(Application $app): Client
    {
        $config = $app['config']['holdfast'];

        return new Client(
            urls: $config['url'],
            accessToken: $config['access_token'] ?: null,
            timeout: (float) $config['timeout'],
            prefix: $config['prefix'] ?? $app['config']['cache.prefix'] ?? '',
            logger: $app['log'],
        );
    }

    private static function createRepository(Application $app, array $config): object
    {
        $values = $config['values'] ?? null;
        if ($values === null || $app['config']["cache.stores.$values.driver"] === 'holdfast') {
            throw new \InvalidArgumentException(
                "a holdfast cache store needs another store for its values; add 'values' => 'file', for example",
            );
        }
        $store = new HoldfastStore($app->make(Client::class), $app['cache']->store($values)->getStore());

        return $app['cache']->repository($store, $config);
    }
}
