<?php

declare(strict_types=1);

namespace Holdfast\Internal;

use Holdfast\Contender;
use Holdfast\Exception\HoldfastException;
use Holdfast\JobInfo;
use Holdfast\JobList;
use Holdfast\JobRun;
use Holdfast\LockInfo;
use Holdfast\LockList;
use Holdfast\Pause;

/**
 * Reads the state of locks and jobs. Client describes the public methods.
 *
 * @internal
 */
final class Inspector
{
    public function __construct(private readonly Transport $transport, private readonly Names $names)
    {
    }

    public function leader(string $name): ?Contender
    {
        $holder = $this->getLock(Holdings::LEADER_PREFIX . Names::check($name))->get('holders')[0] ?? null;

        return $holder === null || !empty($holder['released']) ? null : self::contender($holder);
    }

    public function inspect(string $name): LockInfo
    {
        $lock = $this->getLock($name);

        return self::lockInfo($name, $lock->get('holders'), $lock->get('waiters'), self::pause($lock));
    }

    public function listLocks(string $prefix, int $limit): LockList
    {
        [$entries, $more, $paused] = $this->readPages('locks', $prefix, $limit);
        $locks = [];
        foreach ($entries as $lock) {
            $name = $this->names->short($lock['name']);
            $locks[] = self::lockInfo($name, $lock['holders'], $lock['waiters'], $paused);
        }

        return new LockList($locks, $more, $paused);
    }

    public function listJobs(string $prefix, int $limit): JobList
    {
        try {
            [$entries, $more] = $this->readPages('jobs', $prefix, $limit);
        } catch (HoldfastException $e) {
            throw $e->getCode() === 501
                ? new HoldfastException("this store keeps no job records: {$e->getMessage()}", 501, $e)
                : $e;
        }

        return new JobList(array_map($this->jobInfo(...), $entries), $more);
    }

    private function getLock(string $name): Response
    {
        return $this->get('/v1/lock?name=' . rawurlencode($this->names->full($name)));
    }

    /** @return array{list<array>, bool, ?Pause} A listing's entries, whether there are more, and any pause. */
    private function readPages(string $kind, string $prefix, int $limit): array
    {
        if ($limit < 1 || $limit > 10_000) {
            throw new \InvalidArgumentException("invalid limit $limit: must be from 1 to 10000");
        }
        $fullPrefix = $this->names->prefix . $prefix;
        $entries = [];
        $cursor = null;
        $paused = null;
        do { // the daemon also limits a page's size in bytes
            $query = ['prefix' => $fullPrefix, 'limit' => $limit - count($entries), 'cursor' => $cursor];
            $page = $this->get("/v1/$kind?" . http_build_query($query, '', '&'));
            array_push($entries, ...$page->get($kind));
            $cursor = $page->optional('next');
            $paused ??= self::pause($page);
        } while ($cursor !== null && count($entries) < $limit);

        return [$entries, $cursor !== null, $paused];
    }

    private function jobInfo(array $job): JobInfo
    {
        $run = $job['runs'][0];
        $started = new \DateTimeImmutable($run['started_at']);
        $ended = $run['outcome'] === 'interrupted' ? $started : new \DateTimeImmutable($run['ended_at'] ?? 'now');
        $duration = max(0.0, (float) $ended->format('U.u') - (float) $started->format('U.u'));
        $lastRun = new JobRun($started, $duration, $run['outcome'], $run['label'], $run['detail'] ?? '');
        $lastSuccess = isset($job['last_success_at']) ? new \DateTimeImmutable($job['last_success_at']) : null;

        return new JobInfo($this->names->short($job['name']), $job['state'], $lastSuccess, $lastRun);
    }

    private static function lockInfo(string $name, array $holders, array $waiters, ?Pause $paused): LockInfo
    {
        $holders = array_map(self::contender(...), $holders);
        $waiters = array_map(self::contender(...), $waiters);

        return new LockInfo($name, $holders, $waiters, $paused);
    }

    private static function pause(Response $response): ?Pause
    {
        $pause = $response->optional('paused');

        return $pause === null ? null : new Pause($pause['reason'], ($pause['remaining_ms'] ?? 0) / 1000);
    }

    private static function contender(array $entry): Contender
    {
        $token = (int) ($entry['token'] ?? 0);
        $released = $entry['released'] ?? false;

        return new Contender($entry['owner'] ?? '', $entry['label'], $token, $entry['age_ms'] / 1000, $released);
    }

    private function get(string $path): Response
    {
        $this->transport->checkOpen();

        return $this->transport->send($path, null);
    }
}
