rails() { ruby bin/rails "$@"; }
rails db:migrate VERSION=1
rails runner crud.rb
rails db:migrate
cat db/schema.rb
schema
rails db:migrate:status
rails db:rollback
cat db/schema.rb
rails db:fixtures:load
rails runner 'p Post.joins(:author).pluck(:name, :title, :state)'
rails db:migrate VERSION=0
schema
