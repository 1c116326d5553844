mkdir gems
: > Gemfile
for name in kramdown rexml minitest; do
    cp -rL "$(ruby -e "print Gem::Specification.find_by_name('$name').gem_dir")" "gems/$name"
    rm -f "gems/$name"/*.gemspec
    echo "gem '$name', '1', path: 'gems/$name'" >> Gemfile
done
