<?php

// The test appends the recipes. This route has their order reversed, and answers with the refusal.
Route::post('/in-transaction', function (Holdfast\Client $locks) {
    try {
        return DB::transaction(fn () => $locks->withLock('stock/book', fn () => 'sold', ttl: 30, wait: 0));
    } catch (LogicException $e) {
        return $e->getMessage();
    }
});
