<?php

declare(strict_types=1);

namespace Holdfast\Tests;

use Symfony\Bundle\FrameworkBundle\FrameworkBundle;
use Symfony\Component\Config\Loader\LoaderInterface;
use Symfony\Component\DependencyInjection\ContainerBuilder;
use Symfony\Component\Filesystem\Filesystem;
use Symfony\Component\HttpKernel\Kernel;
use Symfony\Component\Lock\LockFactory;

/** An application whose configuration is the YAML in symfony.md, and which has that page's command. */
final class SymfonyKernel extends Kernel
{
    private readonly string $directory;

    public function __construct(string $environment)
    {
        if (!class_exists(ImportCommand::class, autoload: false)) {
            Catalog::declareExample('symfony.md', 'ImportCommand');
        }
        $this->directory = sys_get_temp_dir() . '/' . uniqid('holdfast-symfony', true);
        parent::__construct($environment, debug: false);
    }

    public function registerBundles(): iterable
    {
        return [new FrameworkBundle()];
    }

    public function registerContainerConfiguration(LoaderInterface $loader): void
    {
        preg_match('/```yaml\n(.*?)```/s', file_get_contents(__DIR__ . '/../symfony.md'), $match);
        // A new Symfony project has these defaults.
        $defaults = "services:\n    _defaults: {autowire: true, autoconfigure: true}";
        $services = preg_replace('/^services:/', $defaults, $match[1]);
        (new Filesystem())->dumpFile("$this->directory/services.yaml", $services);
        $loader->load("$this->directory/services.yaml");
        $loader->load(function (ContainerBuilder $container): void {
            $container->loadFromExtension('framework', ['secret' => 'unused', 'lock' => 'flock']);
            // This is the service that autowiring injects.
            $container->setAlias('test.lock_factory', LockFactory::class)->setPublic(true);
            $container->register(Catalog::class)->setPublic(true);
            $container->autowire(ImportCommand::class)->setPublic(true);
        });
    }

    public function getProjectDir(): string
    {
        return $this->directory;
    }

    public function removeFiles(): void
    {
        (new Filesystem())->remove($this->directory);
    }
}
