<?php

// Serves routes/api.php under PHP's web server, and otherwise runs a command from routes/console.php. The test adds
// the configuration of examples/laravel-shop.

use Illuminate\Contracts;
use Illuminate\Foundation;
use Illuminate\Support\Facades;

require 'Illuminate/autoload.php';
require getenv('AUTOLOAD');
require __DIR__ . '/app/Services.php';
require __DIR__ . '/app/Jobs/SendInvoice.php';

// Laravel's default configuration has these aliases.
class_alias(Facades\Artisan::class, 'Artisan');
class_alias(Facades\DB::class, 'DB');
class_alias(Facades\Route::class, 'Route');

// Laravel has this facade only since version 11.
$schedule = new class extends Facades\Facade {
    protected static function getFacadeAccessor(): string
    {
        return Illuminate\Console\Scheduling\Schedule::class;
    }
};
class_alias($schedule::class, 'Schedule');

$app = new Foundation\Application(__DIR__);
$app->singleton(Contracts\Debug\ExceptionHandler::class, Foundation\Exceptions\Handler::class);
$app->singleton(Contracts\Console\Kernel::class, Foundation\Console\Kernel::class);

if (PHP_SAPI === 'cli') {
    $app->booted(fn () => require __DIR__ . '/queue.php');
    $app->booted(fn () => require __DIR__ . '/routes/console.php');
    $input = new Symfony\Component\Console\Input\ArgvInput();
    $output = new Symfony\Component\Console\Output\ConsoleOutput();
    exit($app->make(Contracts\Console\Kernel::class)->handle($input, $output));
}

$app->booted(fn () => require __DIR__ . '/routes/api.php');
$request = Illuminate\Http\Request::capture();
$request->headers->set('Accept', 'application/json'); // the application has no views for its errors
$app->make(Foundation\Http\Kernel::class)->handle($request)->send();
