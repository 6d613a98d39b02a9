<?php

declare(strict_types=1);

namespace Holdfast\Tests;

use Holdfast\Internal\ParentProcess;
use Holdfast\Internal\PhpPrograms;
use PHPUnit\Framework\TestCase;

/** Covers how the renewing process is found, and how it sees its parent. */
final class ProcessTest extends TestCase
{
    public function testStaticBuildFindsPhpBesideItsServer(): void
    {
        $programs = PhpPrograms::find('fpm-fcgi', '/Herd/bin/php84-fpm', '/bin');
        $this->assertSame(['/bin/php', '/Herd/bin/php84', '/Herd/bin/php'], array_slice($programs, -3));
    }

    public function testServerIsNeverTakenForTheCommand(): void
    {
        foreach (['/usr/sbin/php-fpm8.4', '/usr/bin/php-cgi', '/usr/bin/frankenphp', ''] as $server) {
            $this->assertNotContains($server, PhpPrograms::find('server', $server, '/usr/bin'));
        }
    }

    public function testParentThatNobodyReapsIsDead(): void
    {
        $process = proc_open(['cat'], [['pipe', 'r']], $pipes);
        $parent = new ParentProcess(proc_get_status($process)['pid']);
        (new \ReflectionProperty($parent, 'hasLeft'))->setValue($parent, true);
        $this->assertTrue($parent->isAlive());

        fclose($pipes[0]);
        for ($deadline = time() + 60; $parent->isAlive() && time() < $deadline;) {
            usleep(10_000);
        }
        $this->assertFalse($parent->isAlive());
        proc_close($process);
    }
}
