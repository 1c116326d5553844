mkdir parsedown
cp /usr/share/php/Parsedown/Parsedown.php parsedown
echo '{"name": "erusev/parsedown", "version": "1.7.4", "autoload": {"classmap": ["."]}}' \
    > parsedown/composer.json
composer config repo.packagist false
composer config repo.local path parsedown
