<?php
// One request of an application on the recipe for PHP's sessions. It prints the lines of main.py.

set_error_handler(fn (int $level, string $message) => throw new ErrorException($message));
$began = microtime(true);
try {
    // A request that fails leaves its session locked, so each has a new one.
    session_start();
    $_SESSION['began'] = $began;
    session_write_close();
    session_start(['read_and_close' => true]);
    $stored = $_SESSION['began'];
    echo ini_get('session.save_handler') === 'redis' ? "done $stored\n" : "error the session is in a file\n";
} catch (ErrorException | RedisException $error) {
    echo "error {$error->getMessage()}\n";
}
