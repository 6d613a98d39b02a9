<?php

// The test appends the recipes, and puts the README's leader into leader.php.
Artisan::command('outbox:publish', function (Holdfast\Client $locks) {
    require __DIR__ . '/../leader.php';
});
