<?php

use Illuminate\Contracts\Debug\ExceptionHandler;
use Illuminate\Foundation\Application;
use Illuminate\Foundation\Exceptions\Handler;
use Illuminate\Foundation\Http\Kernel;
use Illuminate\Http\Request;

require __DIR__ . '/../vendor/autoload.php';

$app = new Application(dirname(__DIR__));
$app->singleton(ExceptionHandler::class, Handler::class);
$app->booted(fn () => require $app->basePath('routes/api.php'));

$request = Request::capture();
$request->headers->set('Accept', 'application/json'); // the application has no views for its errors

$kernel = $app->make(Kernel::class);
$response = $kernel->handle($request)->send();
$kernel->terminate($request, $response);
