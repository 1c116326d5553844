repository=/usr/share/maven-repo
mkdir .mvn
echo "--offline -Dmaven.repo.local=$repository" > .mvn/maven.config
for name in jar resources surefire; do
    version=$(ls "$repository/org/apache/maven/plugins/maven-$name-plugin" | head -1)
    plugin="<artifactId>maven-$name-plugin</artifactId><version>$version</version>"
    sed -i "s|<plugins>|&<plugin>$plugin</plugin>|" pom.xml
done
